#!/usr/bin/env bash
# com.rabbitmq.client:amqp-client 1.7.0 (Maven Central), RabbitMQ's AMQP 1.0 client for Java.
#
# `requesterBuilder().requestAddress().exchange("x").key("k")` has no effect. `AmqpRequester` passes the address to its
# publisher with `DefaultAddressBuilder.copyTo`, which ends with `queue(null)`, and that clears the exchange and the
# key. The requests then have no address, and the broker refuses them. A queue as the address works. This script makes
# the same call as `AmqpRequester`, from the client's package, so that it needs no broker.
#
# Requires JDK 25, Maven and access to Maven Central. Prints the observed behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mvn --quiet --batch-mode dependency:copy -Dartifact=com.rabbitmq.client:amqp-client:1.7.0 -DoutputDirectory=.
cat >Copy.java <<'PROGRAM'
package com.rabbitmq.client.amqp.impl;

public class Copy {
    static void show(DefaultAddressBuilder<?> requester) {
        var publisher = new DefaultAddressBuilder<Void>(null) { };
        requester.copyTo(publisher);
        System.out.println(requester.address() + " becomes " + publisher.address());
    }

    public static void main(String[] arguments) {
        var address = new DefaultAddressBuilder<Void>(null) { };
        address.queue("q");
        show(address);
        address.exchange("x");
        address.key("k");
        show(address);
    }
}
PROGRAM
javac -cp amqp-client-1.7.0.jar -d . Copy.java
seen=$(java -cp amqp-client-1.7.0.jar:. com.rabbitmq.client.amqp.impl.Copy)
echo "$seen"
expected="/queues/q becomes /queues/q
/exchanges/x/k becomes null"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the requester's publisher has no address"
