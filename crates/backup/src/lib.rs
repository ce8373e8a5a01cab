//! The repository of backups and archived logs, in object storage or a directory.
