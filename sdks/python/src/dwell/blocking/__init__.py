"""The blocking client. Each class wraps the class of the same name in `dwell.aio`."""
