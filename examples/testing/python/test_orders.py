from confluent_kafka import Consumer, Producer


def test_committed_order_reaches_the_billing_group(bootstrap_servers):
    producer = Producer({"bootstrap.servers": bootstrap_servers, "transactional.id": "shop"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce("orders", key="alice", value="3 apples")
    producer.commit_transaction(30)

    consumer = Consumer(
        {"bootstrap.servers": bootstrap_servers, "group.id": "billing", "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(["orders"])
    record = consumer.poll(30)
    consumer.close()
    assert (record.key(), record.value()) == (b"alice", b"3 apples")
