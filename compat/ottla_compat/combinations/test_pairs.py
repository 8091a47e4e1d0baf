"""Each test combines one feature or fault with delays, order, conditions, dead letters and a mirror.

It applies its subject while the `Application` has unfinished work and a standby mirrors it. Then `move`
promotes the standby, again with unfinished work. A combination that cannot work must be refused.
"""

import pathlib
import shutil
import time

import pytest

from ottla_compat.combinations.features import ALL_TOPICS, DEAD_LETTER_TOPICS, TOPICS, Application
from ottla_compat.combinations.sites import eventually
from ottla_compat.lib import clients, cluster

HERE = pathlib.Path(__file__).parent
TIERED = "remote.storage.enable=true"
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


@pytest.fixture
def start(start_site):
    """Returns the application, its site, and a standby that mirrors that. The options apply to both sites."""

    def start_both(**options):
        main = start_site("main", **options)
        application = Application(main)
        standby = start_site("standby", **options)
        standby.mirror(main)
        standby.catch_up(main)
        return application, main, standby

    return start_both


def move(application, standby, options=""):
    """Moves the application in the middle of a round."""
    with application.unfinished():
        standby.promote(application.site, options)
        application.site = standby


def move_to_new_site(application, start_site, **options):
    standby = start_site("other", **options)
    standby.mirror(application.site)
    move(application, standby)


def delete_topics(site, topics):
    site.run(f"topic delete {' '.join(topics)} --yes")


def bucket(work_dir, name):
    """Returns the configs of a site with a new bucket."""
    path = pathlib.Path(work_dir, name)
    path.mkdir()
    return {
        "ottla.remote.storage.url": path.as_uri(),
        "ottla.remote.upload.delay.max.ms": "500",
        "ottla.remote.backup.interval.ms": "500",
        "remote.log.manager.task.interval.ms": "200",
        "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
    }


def start_tiered(start_site, configs):
    application = Application(start_site("main", configs=configs))
    application.alter(TOPICS + DEAD_LETTER_TOPICS, f"--set {TIERED} --set local.retention.ms=1")
    return application


def wait_until_only_remote(site, topics):
    for topic in topics:
        directory = pathlib.Path(site.nodes[1].data, f"{topic}-0")
        assert cluster.wait(lambda it=directory: not any(log.stat().st_size for log in it.glob("*.log")), 60)


def test_tiered_storage(start_site, work_dir):
    application = start_tiered(start_site, bucket(work_dir, "first"))
    main = application.site
    main.refuses(f"topic alter due.later --set {TIERED}", "delay topic")

    with application.unfinished():
        wait_until_only_remote(main, [*TOPICS, "dlq.jobs"])

    standby = start_site("standby", configs=bucket(work_dir, "second"))
    standby.mirror(main, f"--config {TIERED} --config local.retention.ms=1")
    move(application, standby)


def test_compaction(start):
    application, main, standby = start()
    compacted = "--set cleanup.policy=compact --set segment.ms=1 --set min.cleanable.dirty.ratio=0.01"
    main.refuses(f"topic alter due.later --yes {compacted}", "delay topic")
    application.alter(TOPICS, compacted)
    standby.run("mirror accept-retention main --yes")
    application.run_round()

    overwritten = {"accounts": application.account, "tasks": application.ordered[0]}
    with application.unfinished():
        eventually(lambda: [it for it, number in overwritten.items() if number in main.records(it)], [])

    # A promotion closes the segment, and the two waiting tasks have the same key.
    application.alter(["tasks"], "--set min.compaction.lag.ms=3600000")
    move(application, standby)


def test_retention(start):
    application, main, standby = start()
    main.refuses("topic alter due.later --yes --set retention.ms=1", "delay topic")
    application.run_round()

    # The dead letter has a copy, so it outlives its record.
    application.reject_job()
    standby.catch_up(main)
    application.alter(TOPICS, "--set retention.ms=1")
    eventually(lambda: [topic for topic in TOPICS if main.records(topic)], [])

    # The default is still lower than the unlimited retention that the copies of the queues have.
    application.alter(TOPICS, "--delete retention.ms")
    standby.run("mirror accept-retention main --yes")
    for topic in TOPICS:
        eventually(lambda it=topic: "604800000" in standby.run(f"topic describe {it}"), True)
    application.finish_redrive()

    # The standby has held back the short retention, and so has kept the records.
    application.run_round()
    move(application, standby, "--deleted-records delete")


def test_delete_records(start):
    application, main, standby = start()
    application.run_round()
    ends = {topic: application.end_of(topic) for topic in ALL_TOPICS}

    with application.unfinished():
        standby.catch_up(main)
        for topic, end in ends.items():
            main.run(f"topic delete-records {topic} --before-offset {end} --yes")
    standby.refuses("topic delete-records jobs --all --yes", "mirror")
    move(application, standby, "--deleted-records delete")


def test_transactions(start):
    application, _, standby = start()

    def send(topic, key, numbers, header):
        arguments = [application.site.addresses, topic, key, header, *numbers]
        clients.run(clients.python(), HERE / "transaction.py", *map(str, arguments))

    application.send = send
    application.run_round()
    move(application, standby)
    assert [topic for topic in ALL_TOPICS if -1 in standby.records(topic)] == []


def test_adding_partitions(start):
    application, _, standby = start()
    with application.unfinished():
        application.alter(ALL_TOPICS, "--partitions 3 --move-keys")
    standby.refuses("topic alter jobs --partitions 5 --yes", "partitions of its source")
    move(application, standby)


def test_moves_and_a_frozen_leader(start):
    application, main, standby = start(node_count=3, configs={"default.replication.factor": "2"})
    with application.unfinished():
        for site in (main, standby):
            for topic in ALL_TOPICS:
                site.run(f"cluster move {topic}:0 --to 3,1")

    with application.unfinished():
        for site in (main, standby):
            site.nodes[3].pause()
            assert cluster.wait(lambda it=site: cluster.brokers(it.nodes[1].address) == [1, 2])
            site.nodes[3].resume()
            assert cluster.wait(lambda it=site: cluster.brokers(it.nodes[1].address) == [1, 2, 3])
            # The command fails until the node is in sync again.
            eventually(lambda it=site: bool(it.run("cluster rebalance")), True)
    move(application, standby)


def test_kills(start):
    application, main, standby = start(node_count=3)
    with application.unfinished():
        main.nodes[1].kill()
        standby.nodes[1].kill()

    with application.unfinished():
        for site in (main, standby):
            site.kill()
            site.start()
    move(application, standby)


def test_offline_partition_of_the_target(start_site):
    main = start_site("main", node_count=3)
    main.run("topic create due --replica-assignment 1,3 -c min.insync.replicas=1")
    main.run("topic create due.later --replica-assignment 1:2 -c ottla.delay.target=due")
    main.run("queue delay due")
    main.nodes[3].kill()
    assert cluster.wait(lambda: cluster.partitions(main.nodes[1].address, "due")[1][0] == -1)

    main.run("produce due.later -K :", [f"{number}:{number}" for number in range(20)])
    eventually(lambda: bool(main.numbers("consume due -p 0 --from beginning --read-committed")), True)

    main.nodes[3].start()
    eventually(lambda: sorted(main.numbers("consume due --from beginning")), list(range(20)))


def test_deleting_and_recreating_topics(start):
    application, main, standby = start()
    application.begin()
    standby.catch_up(main)
    copied = standby.records("jobs")

    delete_topics(main, ALL_TOPICS)
    application.create()
    application.run_round()
    standby.refuses("mirror promote main --yes --quiet-time 1s --wait 1s", "--force")
    assert standby.records("jobs") == copied

    delete_topics(standby, ALL_TOPICS)
    move(application, standby)


def test_config_changes(start):
    application, main, standby = start()
    with application.unfinished():
        standby.run("mirror pause main")
        application.alter(["due.later"], "--set ottla.delay.default.ms=60000")
        for value in ("false", "true"):
            application.alter(["accounts"], f"--set ottla.conditional.append.enable={value}")
            main.run(f"group alter jobs --set errors.deadletterqueue.copy.record.enable={value}")
        main.run("group alter tasks --delete ottla.share.ordering")
        main.run("group alter tasks --set ottla.share.ordering=key --set share.delivery.count.limit=7")
        standby.run("mirror resume main")

    move(application, standby)
    assert "60000" in standby.run("topic describe due.later")


def test_schema_validation(start):
    application, main, standby = start()
    main.refuses("topic alter due --set ottla.value.schema.validation=id", "set it on the delay topic")
    validated = ["due.later", "tasks", "accounts", "jobs"]
    for topic in [*validated, "due"]:
        main.run(f"schema register {topic}-value - --type avro", ['"long"'])
    application.produce_options = "--schema"

    with application.unfinished():
        application.alter(validated, "--set ottla.value.schema.validation=id")
    move(application, standby)
    standby.refuses("produce jobs", "schema", ["plain"])


def test_acl_changes(start):
    application, main, standby = start(configs=AUTHORIZER)
    topics = " ".join(f"--topic {topic}" for topic in ALL_TOPICS)
    denial = f"ANONYMOUS --deny --operation read,write {topics}"
    main.run(f"acl add ANONYMOUS --operation all {topics}")

    with application.unfinished():
        main.run(f"acl add {denial}")
        # The pending record becomes due during the denial.
        time.sleep(application.delay_ms / 1000)
        main.refuses("produce accounts", "AUTHORIZATION_FAILED", [0])
        main.refuses("queue redrive jobs", "dlq.jobs")
        standby.refuses("mirror promote main --yes --quiet-time 1s --wait 1s", "--force")
        main.run(f"acl remove {denial} --yes")
    move(application, standby)


def test_quotas(start):
    application, main, standby = start()
    application.padding = 20_000
    for site in (main, standby):
        site.run("quota set --default-client --produce 10KB --fetch 100KB")

    application.run_round()
    move(application, standby)


def test_restore_from_a_bucket(start_site, work_dir):
    configs = bucket(work_dir, "bucket")
    url = configs["ottla.remote.storage.url"]
    application = start_tiered(start_site, configs)
    main = application.site

    with application.unfinished():
        # A delay topic is not tiered, so its pending records would be lost.
        application.finish_delay()
        wait_until_only_remote(main, [*TOPICS, "dlq.jobs"])
        # The next backups have the offsets of the groups.
        time.sleep(3)
        main.kill()

        restoring = configs | {"ottla.remote.storage.restore.enable": "true"}
        application.site = start_site("restored", configs=restoring)
        report = application.site.run(f"restore {url}")
        assert "due.later" in report and "share state" in report, report

        # Only a member creates a share group. Without its state, the queue starts again at the beginning.
        # `tasks` has a finished task at offset 0, the expired one at offset 1, and then the ordered ones.
        restored = application.site
        restored.run("consume jobs --share-group jobs --count 1")
        restored.run("consume tasks --share-group tasks --count 2")
        eventually(lambda: restored.records("dlq.tasks"), application.expired)

        # A reset to offset 1 would expire that task a second time.
        restored.run("group reset tasks -t tasks --to-offset 2 --yes")
        restored.run(f"group reset jobs -t jobs --to-offset {application.end_of('jobs')} --yes")
    move_to_new_site(application, start_site)


def test_restore_of_a_backup(start, work_dir):
    application, main, standby = start()
    with application.unfinished():
        for site in (standby, main):
            site.close()
            shutil.copytree(site.nodes[1].data, f"{work_dir}/{site.name}.backup")

        # The restore undoes this work, so it can be done again.
        main.start()
        application.finish()
        main.kill()

        for site in (main, standby):
            shutil.rmtree(site.nodes[1].data)
            shutil.copytree(f"{work_dir}/{site.name}.backup", site.nodes[1].data)
            site.start()
    move(application, standby)


def test_clock_jumps(start, work_dir):
    shift = pathlib.Path(work_dir, "shift")
    shift.write_bytes(bytes(3600))
    library = f"{work_dir}/clock.so"
    clients.run("cc", "-shared", "-fPIC", f'-DSHIFT_FILE="{shift}"', "-o", library, HERE / "clock.c")
    application, main, standby = start(environment={"LD_PRELOAD": library})

    def jump_to(seconds):
        with shift.open("r+b") as file:
            file.truncate(seconds)
        # A node compares its clocks once a second.
        time.sleep(2)

    with application.unfinished():
        for seconds in (7200, 3600, 1800, 12_600):
            jump_to(seconds)
        main.kill()
        main.start()
        for site in (main, standby):
            site.run("cluster accept-clock --yes")
    move(application, standby)


def test_large_records(start):
    application, _, standby = start()
    application.alter(ALL_TOPICS, "--set max.message.bytes=13000000")
    application.padding = 12_000_000
    application.produce_options = "--request-size-max 16MiB"

    application.run_round()
    move(application, standby)


def test_offsets_above_32_bits(start_site):
    first_offset = 2**33 + 5
    main = start_site("main")
    application = Application(main)
    main.close()

    data = pathlib.Path(main.nodes[1].data)
    for topic in ALL_TOPICS:
        for file in (data / f"{topic}-0").glob("0*"):
            file.unlink()
        (data / f"{topic}-0" / f"{first_offset:020}.log").touch()
    entries = "".join(f"{topic} 0 {first_offset}\n" for topic in ALL_TOPICS)
    (data / "log-start-offset-checkpoint").write_text(f"0\n{len(ALL_TOPICS)}\n{entries}")
    main.start()

    application.run_round()
    move_to_new_site(application, start_site)
    assert min(map(application.end_of, ALL_TOPICS)) > first_offset


def test_chain_of_three_clusters_and_failback(start, start_site):
    application, main, standby = start()
    third = start_site("third")
    third.mirror(standby)
    move(application, standby)
    move(application, third)

    delete_topics(main, ALL_TOPICS)
    main.mirror(third)
    move(application, main)


def test_share_group_of_apache_kafka(start_site):
    """Apache Kafka has none of the other queue features. The suite `mirror` has its topics and groups."""
    kafka = start_site("kafka", kind="kafka")
    kafka.run("topic create jobs --partitions 1")
    kafka.run("produce jobs", range(20))
    work = "consume jobs --share-group jobs --idle-timeout 40s"
    assert kafka.numbers(f"{work} --from beginning --count 20") == list(range(20))

    standby = start_site("standby")
    standby.mirror(kafka)
    standby.promote(kafka)
    standby.run("produce jobs", [20])
    assert standby.numbers(f"{work} --count 1") == [20]


def test_delay_topics_in_front_of_the_other_features(start):
    application, main, standby = start()
    for topic in ("tasks", "accounts", "jobs"):
        main.run(f"queue delay {topic}")
    main.refuses("produce accounts.later -H ottla-expected-offset=0", "cannot have a condition", [0])

    def send(topic, key, numbers, header):
        Application.send(application, topic.removesuffix(".later") + ".later", key, numbers, header)
        eventually(lambda: numbers[-1] in application.site.records(topic), True)

    application.send = send
    application.run_round()
    move(application, standby)


def test_delay_topic_as_the_dead_letter_topic(start):
    application, main, standby = start()
    main.run("queue delay jobs --delay-topic dlq.later --default 3s")
    application.alter(["dlq.later"], "--set errors.deadletterqueue.group.enable=true")
    main.run("group alter jobs --set errors.deadletterqueue.topic.name=dlq.later")

    job = application.produce("jobs")
    application.work("jobs", job, "--reject")
    application.work("jobs", job, "--reject")
    standby.promote(main)

    application.site = standby
    application.work("jobs", job, "--reject")
    application.work("jobs", job)
    assert standby.records("jobs") == job * 4
