"""Backs up the cluster to a directory or URL and verifies the backup, using the CLI."""

import subprocess
import sys

folder = sys.argv[1]
subprocess.run(["dwell", "backup", "create", "--to", folder], check=True)
subprocess.run(["dwell", "backup", "verify", folder], check=True)
