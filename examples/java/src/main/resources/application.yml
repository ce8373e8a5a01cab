server.address: 127.0.0.1

spring.rabbitmq:
  addresses: 127.0.0.1:7603,127.0.0.1:7613,127.0.0.1:7623
  connection-timeout: 5s
  requested-heartbeat: 5s
  publisher-confirm-type: correlated
  publisher-returns: true
  listener.simple.prefetch: 1
