"""Creates a user that can only publish orders. Requires a cluster with TLS and authentication."""

import dwell

with dwell.connect() as administrator:
    administrator.queue("orders-eu").declare()
    administrator.user("shop").add("correct horse", write="orders-.*")

with dwell.connect(user="shop", password="correct horse") as shop:
    print("stored as", shop.queue("orders-eu").publish({"order": 7}).handle)
