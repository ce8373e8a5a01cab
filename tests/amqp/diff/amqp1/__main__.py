"""Runs random AMQP 1.0 scenarios on RabbitMQ and Dwell, and prints a minimal scenario for each kind of difference."""

import sys

from amqp1.lockstep import Lockstep
from amqp1.permitted import DOCUMENT, RULES
from amqp1.scenario import Generator
from command import main
from permitted import check_documentation

check_documentation(DOCUMENT, RULES)
sys.exit(main(__doc__, Lockstep, Generator))
