"""Runs random AMQP 0-9-1 scenarios on RabbitMQ and Dwell, and prints a minimal scenario for each kind of difference."""

import sys

from command import main
from compare import Comparison
from permitted import DOCUMENT, EXEMPTIONS, check_documentation
from scenario import Generator

check_documentation(DOCUMENT, EXEMPTIONS)
sys.exit(main(__doc__, Comparison, Generator))
