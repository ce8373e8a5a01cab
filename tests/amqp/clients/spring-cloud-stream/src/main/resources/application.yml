logging.level.root: "off"
logging.level.org.springframework.boot: error
spring:
  main.banner-mode: "off"
  # The binder depends on WebFlux, which would start a server.
  main.web-application-type: none
  cloud:
    function.definition: delayed;requeued
    stream:
      # Disable in-process retries, so that every attempt is a delivery by the broker.
      default.consumer.max-attempts: 1
      bindings:
        delayed-in-0: {destination: "${jobs.name}.delayed", group: workers}
        requeued-in-0: {destination: "${jobs.name}.requeued", group: workers}
      rabbit.bindings:
        delayed-in-0.consumer:
          auto-bind-dlq: true
          dlq-ttl: 1000
          dlq-dead-letter-exchange: ""
          republish-to-dlq: false
        requeued-in-0.consumer:
          auto-bind-dlq: true
          republish-to-dlq: false
          requeue-rejected: true
          quorum: {enabled: true, delivery-limit: 2}
