"""Support code for the Kubernetes scenarios."""
