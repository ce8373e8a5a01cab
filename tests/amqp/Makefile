include ../../tools/common.mk

suites: server setup-python $(if $(filter amqp091-go,$(or $(SUITES),amqp091-go)),setup-go) ## run the test suites of RabbitMQ clients against a node: SUITES (all), DWELL
	suites/run $(SERVER) $(SUITES)

clients: server setup-amqp-clients ## test failover and retries with real clients: CLIENTS (all; `amqp1` for AMQP 1.0), DWELL
	clients/run $(SERVER) $(CLIENTS)

diff: server setup-amqp-diff ## compare random scenarios with RabbitMQ: SCENARIOS (2000) from FIRST (1), DWELL; ARGS=--help
	$(TOOLS_DIR)/amqp-diff/bin/python -B diff --rabbitmq $(TOOLS_DIR)/rabbitmq --dwell $(SERVER) \
		--scenarios $(or $(SCENARIOS),2000) --first $(or $(FIRST),1) $(ARGS)

diff-amqp1: server setup-amqp-diff ## the same for AMQP 1.0: SCENARIOS (500) from FIRST (1), DWELL; ARGS=--help
	PYTHONPATH=diff $(TOOLS_DIR)/amqp-diff/bin/python -B -m amqp1 --rabbitmq $(TOOLS_DIR)/rabbitmq-recent --dwell $(SERVER) \
		--scenarios $(or $(SCENARIOS),500) --first $(or $(FIRST),1) --jobs 8 $(ARGS)
