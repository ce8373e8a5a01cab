#!/usr/bin/env bash
# org.springframework.amqp:spring-rabbitmq-client 4.2.1 (Maven Central), in `RabbitAmqpTemplate.doSendAndReceive`. It
# runs here with com.rabbitmq.client:amqp-client 1.7.0, against RabbitMQ 4.2.5 (conda-forge).
#
# `sendAndReceive` opens a publisher and a reply consumer for each request, and returns the future of the `whenComplete`
# stage that closes them. If the caller completes that future first, with `orTimeout` or `cancel`, Java skips the stage.
# The consumer then stays open for as long as the connection, even after the template's own timeout has passed. This
# script sends three requests that nobody answers in each of three ways, and counts the consumers that remain:
#
#   the template's timeout: 0 consumers
#   orTimeout: 3 consumers
#   cancel: 3 consumers
#
# Requires JDK 25, Maven, micromamba, python3, and access to Maven Central and conda-forge. Prints the observed
# behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
end() {
    [ -z "${server:-}" ] || { kill "$server" && wait "$server" && rabbitmq/bin/epmd -kill; } >"$folder/end.log" 2>&1 || true
    rm -rf "$folder"
}
trap end EXIT
cd "$folder"
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$folder/rabbitmq" rabbitmq-server=4.2.5
cat >pom.xml <<'PROJECT'
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>finding</groupId>
  <artifactId>finding</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.springframework.amqp</groupId>
      <artifactId>spring-rabbitmq-client</artifactId>
      <version>4.2.1</version>
    </dependency>
    <dependency>
      <groupId>com.rabbitmq.client</groupId>
      <artifactId>amqp-client</artifactId>
      <version>1.7.0</version>
    </dependency>
  </dependencies>
</project>
PROJECT
mvn --quiet --batch-mode dependency:copy-dependencies -DoutputDirectory=lib
read -r port distribution names < <(python3 - <<'PROGRAM'
import socket

sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]
print(*(each.getsockname()[1] for each in sockets))
PROGRAM
)
export HOME="$folder" PATH="$folder/rabbitmq/bin:$PATH" ERL_EPMD_PORT="$names" RABBITMQ_NODENAME=finding@localhost
export RABBITMQ_NODE_IP_ADDRESS=127.0.0.1 RABBITMQ_NODE_PORT="$port" RABBITMQ_DIST_PORT="$distribution"
rabbitmq/lib/rabbitmq/sbin/rabbitmq-server >server.log 2>&1 &
server=$!
for _ in $(seq 180); do grep --quiet 'Starting broker.*completed' server.log && break; sleep 1; done

cat >Leak.java <<'PROGRAM'
import com.rabbitmq.client.amqp.impl.AmqpEnvironmentBuilder;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.rabbitmq.client.RabbitAmqpTemplate;
import org.springframework.amqp.rabbitmq.client.SingleAmqpConnectionFactory;

void main(String[] arguments) throws InterruptedException {
    try (var environment = new AmqpEnvironmentBuilder().build()) {
        var connections = new SingleAmqpConnectionFactory(environment);
        connections.setHost("127.0.0.1");
        connections.setPort(Integer.parseInt(arguments[0]));
        connections.getConnection().management().queue("requests").declare();
        show(connections, "the template's timeout", _ -> { });
        show(connections, "orTimeout", reply -> reply.orTimeout(100, TimeUnit.MILLISECONDS));
        show(connections, "cancel", reply -> reply.cancel(true));
    }
}

void show(SingleAmqpConnectionFactory connections, String name, Consumer<CompletableFuture<Message>> giveUp)
        throws InterruptedException {
    var management = connections.getConnection().management();
    var replies = management.queue().exclusive(true).declare().name();
    var template = new RabbitAmqpTemplate(connections);
    template.setReplyToQueue(replies);
    template.setCompletionTimeout(Duration.ofSeconds(2));
    for (int request = 0; request < 3; request++) {
        giveUp.accept(template.sendAndReceive("requests", new Message(new byte[0])));
    }
    Thread.sleep(Duration.ofSeconds(6));
    IO.println(name + ": " + management.queueInfo(replies).consumerCount() + " consumers");
}
PROGRAM
seen=$(java --enable-native-access=ALL-UNNAMED -cp 'lib/*' Leak.java "$port")
echo "$seen"
expected="the template's timeout: 0 consumers
orTimeout: 3 consumers
cancel: 3 consumers"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: a request that its caller gives up keeps its reply consumer"
