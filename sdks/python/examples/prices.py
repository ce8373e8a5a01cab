"""Demonstrates request/reply, topic routing and priorities."""

import threading

import dwell


def answer(prices: dwell.Queue) -> None:
    with next(prices.consume()) as question:
        question.reply({"apple": 3, "pear": 4}[question.text()])


with dwell.connect() as client:
    prices = client.queue("prices").declare()
    threading.Thread(target=answer, args=[prices]).start()
    print("a pear costs", prices.call("pear", timeout="10s").json())

    news = client.exchange("news").declare("topic")
    fruit, everything = client.queue("fruit").declare(), client.queue("everything").declare()
    news.bind(fruit, "fruit.*")
    news.bind(everything, "#")
    news.publish("pears are cheap", "fruit.pear")
    news.publish("the market is on fire", "market.fire", priority=9)
    for queue in fruit, everything:
        while message := queue.receive():
            with message:
                print(f"{queue.name}: {message.text()}")
