"""Cases for consumer groups with the consumer protocol, the classic protocol, or both.

Each case returns deterministic observations, which are compared with Apache Kafka's.
"""

CASES = []


def case(function):
    CASES.append(function)
    return function


def group_of(env):
    env.groups += 1
    return f"group-{env.groups}"


@case
def single_member_owns_all_partitions_and_commits_on_close(env):
    topic = env.topic(6, records=60)
    group = group_of(env)
    env.start("one", group, topics=[topic])
    observed = {"stable": env.stable(["one"], 6), "read": env.read(["one"], 60)}
    observed["describe"] = env.describe(group)
    env.close("one")
    observed["events"] = env.state(["one"])["one"]["events"]
    observed["offsets"] = env.tool("groups", "--describe", "--group", group)
    observed["state"] = env.tool("groups", "--describe", "--group", group, "--state")
    return observed


@case
def members_come_and_go_and_no_record_is_read_twice(env):
    topic = env.topic(9, records=90)
    group = group_of(env)
    observed = {}
    env.start("a", group, topics=[topic])
    observed["one"] = env.stable(["a"], 9)
    env.read(["a"], 90)
    env.start("b", group, topics=[topic])
    observed["two"] = [env.stable(["a", "b"], 9, shared=True), env.sizes(["a", "b"])]
    env.produce(topic, 90)
    observed["read by two"] = env.read(["a", "b"], 180)
    env.start("c", group, topics=[topic])
    observed["three"] = [env.stable(["a", "b", "c"], 9, shared=True), env.sizes(["a", "b", "c"])]
    env.produce(topic, 90)
    observed["read by three"] = env.read(["a", "b", "c"], 270)
    observed["members"] = env.tool("groups", "--describe", "--group", group, "--members", "--verbose")
    observed["state"] = env.tool("groups", "--describe", "--group", group, "--state")
    observed["describe"] = env.describe(group)
    env.close("b")
    observed["after one left"] = [env.stable(["a", "c"], 9, shared=True), env.sizes(["a", "c"])]
    env.produce(topic, 90)
    observed["read at last"] = env.read(["a", "b", "c"], 360)
    # Compare only the kinds of rebalance callback, because their number depends on timing.
    observed["callbacks"] = env.callback_kinds(["a", "b", "c"])
    env.close("a")
    env.close("c")
    return observed


@case
def pattern_is_resolved_by_broker(env):
    env.topic(2, name="pattern-one")
    env.topic(3, name="other-one")
    group = group_of(env)
    env.start("a", group, regex="pattern-.*")
    observed = {"first": [env.stable(["a"], 2), env.state(["a"])["a"]["has"]]}
    env.topic(2, name="pattern-two")
    observed["then"] = [env.stable(["a"], 4, seconds=60), env.state(["a"])["a"]["has"]]
    env.start("b", group, regex=r"\Qpattern-\E(one|two)")
    observed["two expressions"] = [env.stable(["a", "b"], 4, shared=True), env.sizes(["a", "b"])]
    env.close("a")
    env.close("b")
    return observed


@case
def pattern_is_resolved_by_client(env):
    env.topic(3, name="client-one")
    group = group_of(env)
    env.start("a", group, pattern="client-.*")
    observed = {"first": env.stable(["a"], 3)}
    env.topic(2, name="client-two")
    observed["then"] = env.stable(["a"], 5, seconds=60)
    env.close("a")
    return observed


@case
def invalid_pattern_and_assignor_are_rejected(env):
    topic = env.topic(1)
    env.start("pattern", group_of(env), regex="[")
    env.start("assignor", group_of(env), topics=[topic], assignor="no-such")
    return {name: env.failure(name) for name in ("pattern", "assignor")}


@case
def static_member_keeps_partitions_across_restart(env):
    topic = env.topic(6)
    group = group_of(env)
    env.start("s", group, topics=[topic], instance="i-1")
    env.start("d", group, topics=[topic])
    observed = {"stable": env.stable(["s", "d"], 6, shared=True)}
    before, events = env.state(["s"])["s"]["has"], env.state(["d"])["d"]["events"]
    # A second member with the same instance ID is rejected while the first is active.
    env.start("twin", group, topics=[topic], instance="i-1")
    observed["twin"] = env.failure("twin")
    env.close("s")
    observed["while it is away"] = env.describe(group)
    env.start("s again", group, topics=[topic], instance="i-1")
    observed["back"] = env.stable(["s again", "d"], 6, shared=True)
    observed["same partitions"] = env.state(["s again"])["s again"]["has"] == before
    observed["others saw nothing"] = env.state(["d"])["d"]["events"] == events
    env.close("s again", leave="leave")
    observed["gone"] = env.stable(["d"], 6)
    env.close("d")
    return observed


@case
def range_assignor_copartitions_topics(env):
    topics = [env.topic(4), env.topic(4)]
    group = group_of(env)
    for name in ("a", "b"):
        env.start(name, group, topics=topics, assignor="range")
    observed = {"stable": env.stable(["a", "b"], 8, shared=True), "sizes": env.sizes(["a", "b"])}
    observed["describe"] = env.describe(group)
    states = env.state(["a", "b"])
    observed["same"] = all(
        len({partition.rsplit("-", 1)[1] for partition in state["has"]}) * 2 == len(state["has"])
        for state in states.values()
    )
    env.close("a")
    env.close("b")
    return observed


@case
def heterogeneous_subscriptions_are_balanced(env):
    both, single = env.topic(4), env.topic(4)
    group = group_of(env)
    env.start("a", group, topics=[both, single])
    env.start("b", group, topics=[both])
    observed = {"stable": env.stable(["a", "b"], 8, shared=True), "sizes": env.sizes(["a", "b"])}
    env.close("a")
    observed["then"] = env.stable(["b"], 4)
    env.close("b")
    return observed


@case
def silent_member_is_removed_after_session_timeout(env):
    topic = env.topic(2)
    group = group_of(env)
    observed = {
        "config": env.tool(
            "configs",
            "--alter",
            "--entity-type",
            "groups",
            "--entity-name",
            group,
            "--add-config",
            "consumer.session.timeout.ms=6000,consumer.heartbeat.interval.ms=1000",
        )
    }
    observed["configs"] = env.tool("configs", "--describe", "--entity-type", "groups", "--entity-name", group)
    env.start("a", group, topics=[topic])
    env.start("b", group, topics=[topic])
    observed["two"] = env.stable(["a", "b"], 2, shared=True)
    env.close("b", leave="remain")
    observed["still there"] = env.describe(group)["members"]
    observed["one"] = env.stable(["a"], 2, seconds=20)
    observed["left"] = env.describe(group)["members"]
    env.close("a")
    return observed


@case
def new_partition_is_assigned(env):
    topic = env.topic(2)
    group = group_of(env)
    env.start("a", group, topics=[topic])
    observed = {"before": env.stable(["a"], 2)}
    observed["alter"] = env.tool("topics", "--alter", "--topic", topic, "--partitions", "5")
    observed["after"] = env.stable(["a"], 5)
    env.close("a")
    return observed


def convert(env, strategy):
    topic = env.topic(6, records=60)
    group = group_of(env)
    observed = {}
    for name in ("old-1", "old-2"):
        env.start(name, group, topics=[topic], protocol="classic", strategy=strategy)
    observed["classic"] = [env.stable(["old-1", "old-2"], 6, shared=True), env.describe(group)]
    env.read(["old-1", "old-2"], 60)
    env.start("new-1", group, topics=[topic])
    observed["mixed"] = [env.stable(["old-1", "old-2", "new-1"], 6, shared=True), env.describe(group)]
    observed["list"] = env.listed("groups", group, "--type", "consumer")
    env.produce(topic, 60)
    observed["read"] = env.read(["old-1", "old-2", "new-1"], 120)
    env.close("old-1")
    env.start("new-2", group, topics=[topic])
    observed["rolled"] = [env.stable(["old-2", "new-1", "new-2"], 6, shared=True), env.describe(group)]
    env.close("old-2")
    observed["consumer"] = [env.stable(["new-1", "new-2"], 6, shared=True), env.describe(group)]
    # Downgrade to the classic protocol.
    env.start("old-3", group, topics=[topic], protocol="classic", strategy=strategy)
    observed["mixed again"] = [env.stable(["new-1", "new-2", "old-3"], 6, shared=True), env.describe(group)]
    env.close("new-1")
    observed["one of each"] = [env.stable(["new-2", "old-3"], 6, shared=True), env.describe(group)]
    env.close("new-2")
    observed["classic again"] = [env.stable(["old-3"], 6), env.describe(group)]
    env.produce(topic, 60)
    observed["read in the end"] = env.read(["old-1", "old-2", "old-3", "new-1", "new-2"], 180)
    env.close("old-3")
    return observed


@case
def online_migration_eager(env):
    return convert(env, "org.apache.kafka.clients.consumer.RangeAssignor")


@case
def online_migration_cooperative(env):
    return convert(env, "org.apache.kafka.clients.consumer.CooperativeStickyAssignor")


@case
def the_tools_show_and_change_groups(env):
    topic = env.topic(3, records=30)
    group = group_of(env)
    observed = {}
    env.start("a", group, topics=[topic])
    observed["stable"] = env.stable(["a"], 3)
    env.read(["a"], 30)

    def groups(name, *arguments):
        observed[name] = env.tool("groups", *arguments)

    observed["list"] = env.listed("groups", group, "--state", "--type")
    groups("members", "--describe", "--group", group, "--members")
    groups(
        "reset while it runs",
        "--reset-offsets",
        "--group",
        group,
        "--topic",
        topic,
        "--to-earliest",
        "--execute",
    )
    groups("delete while it runs", "--delete", "--group", group)
    groups("delete offsets while it runs", "--delete-offsets", "--group", group, "--topic", topic)
    observed["all groups"] = env.listed("all-groups", group, "--group-type", "consumer")
    env.close("a")
    groups("describe", "--describe", "--group", group)
    groups("describe verbose", "--describe", "--group", group, "--verbose")
    groups(
        "reset", "--reset-offsets", "--group", group, "--topic", f"{topic}:0", "--to-offset", "3", "--execute"
    )
    groups(
        "shift", "--reset-offsets", "--group", group, "--topic", f"{topic}:1", "--shift-by", "-2", "--execute"
    )
    groups("describe after", "--describe", "--group", group)
    groups("delete offsets", "--delete-offsets", "--group", group, "--topic", topic)
    groups("delete", "--delete", "--group", group)
    groups("describe deleted", "--describe", "--group", group)
    return observed


@case
def librdkafka_migrates_group(env):
    topic = env.topic(4)
    group = group_of(env)
    with env.member("confluent-kafka", group, "classic", topic) as old:
        observed = {"classic": [env.members_stable([old], 4), env.describe(group)]}
        with env.member("confluent-kafka", group, "consumer", topic) as new:
            observed["mixed"] = [env.members_stable([old, new], 4), env.describe(group)]
        observed["classic again"] = [env.members_stable([old], 4), env.describe(group)]
    return observed


def members_share(env, library, protocol="classic"):
    """One member is assigned all partitions and reads them. A second member joins and leaves."""
    topic = env.topic(6, records=60)
    group = group_of(env)
    with env.member(library, group, protocol, topic) as one:
        observed = {"one": env.members_stable([one], 6)}
        with env.member(library, group, protocol, topic) as two:
            observed["two"] = env.members_stable([one, two], 6)
            observed["describe"] = env.describe(group)
        observed["one again"] = env.members_stable([one], 6)
    observed["read"] = one.read + two.read
    observed["offsets"] = env.tool("groups", "--describe", "--group", group)
    return observed


@case
def librdkafka_members_share(env):
    return members_share(env, "confluent-kafka", "consumer")


@case
def librdkafka_members_share_in_the_classic_protocol(env):
    return members_share(env, "confluent-kafka")


@case
def kafka_python_members_share(env):
    return members_share(env, "kafka-python")


@case
def kafkajs_members_share(env):
    return members_share(env, "kafkajs")


@case
def franz_go_members_share(env):
    return members_share(env, "franz-go")


@case
def franz_go_members_share_in_the_consumer_protocol(env):
    return members_share(env, "franz-go", "consumer")


@case
def members_of_different_libraries_share(env):
    """The group leader computes the assignment for members of another library."""
    topic = env.topic(6, records=60)
    group = group_of(env)
    with env.member("franz-go", group, "classic", topic) as one:
        observed = {"one": env.members_stable([one], 6)}
        with env.member("kafka-python", group, "classic", topic) as two:
            observed["two"] = env.members_stable([one, two], 6)
            observed["describe"] = env.describe(group)
            one.leave()
            observed["the other"] = env.members_stable([two], 6)
    observed["read"] = one.read + two.read
    return observed
