server.address: 127.0.0.1

shop.brokers: amqp://127.0.0.1:7603,amqp://127.0.0.1:7613,amqp://127.0.0.1:7623
