use super::*;

/// Checks the translation of the space-separated settings in `input`. `expected` lists the resulting
/// settings, each with `<` and its origin if it has one, followed by the severity and the subject of each
/// problem.
#[track_caller]
fn check(input: &str, expected: &str) {
    let config = StaticConfig::from_properties(&input.replace(' ', "\n")).unwrap();
    let Translation { config, origins, problems } = translate(&config);
    let settings = config.iter().filter_map(|(key, value)| match origins.get(key) {
        None => Some(format!("{key}={value}")),
        Some(origin) => Some(format!("{key}={value}<{}", origin.as_ref()?)),
    });
    let problems = problems.iter().map(|problem| format!("{:?}:{}", problem.severity, problem.subject));
    assert_eq!(settings.chain(problems).collect::<Vec<_>>().join(" "), expected, "{input}");
}

#[test]
fn broker_id_becomes_node_id_unless_it_is_generated() {
    check("broker.id=0", "node.id=0<broker.id");
    check("broker.id=-1 node.id=-1", "");
    check("broker.id=-1 node.id=4", "node.id=4");
    check("broker.id=x", "broker.id=x");
}

#[test]
fn host_and_port_become_listeners_as_in_kafka_2() {
    check("port=1", "listeners=PLAINTEXT://:1<port");
    check("host.name=::1", "listeners=PLAINTEXT://[::1]:9092<host.name");
    check("port=1 listeners=A://:2", "listeners=A://:2");
    check(
        "advertised.host.name=a port=1",
        "advertised.listeners=PLAINTEXT://a:1<advertised.host.name listeners=PLAINTEXT://:1<port",
    );
    check("advertised.port=1 advertised.listeners=A://a:2", "advertised.listeners=A://a:2");
    check("advertised.port=1 listeners=SSL://:2", "listeners=SSL://:2 Warning:advertised.port");
    check("port=1 inter.broker.protocol.version=3.0", "inter.broker.protocol.version=3.0 Warning:port");
}

#[test]
fn only_kafkas_own_security_classes_are_replaced() {
    let key = "authorizer.class.name";
    for class in AUTHORIZERS {
        check(&format!("{key}={class}"), &format!("{key}={STANDARD_AUTHORIZER}<{key}"));
    }
    check(&format!("{key}=a.AclAuthorizer"), &format!("{key}=a.AclAuthorizer"));
    check(
        &format!("{key}={} authorizer.zookeeper.url=b", AUTHORIZERS[0]),
        &format!(
            "{key}={STANDARD_AUTHORIZER}<{key} authorizer.zookeeper.url=b Blocker:authorizer.zookeeper.url"
        ),
    );
    check(&format!("listener.name.a.principal.builder.class={OLD_PRINCIPAL_BUILDER}"), "");
    let with_rules = format!("principal.builder.class={OLD_PRINCIPAL_BUILDER} ssl.principal.mapping.rules=x");
    check(&with_rules, &with_rules);
}

#[test]
fn renamed_key_applies_unless_new_key_is_set() {
    check("delegation.token.master.key=a", "delegation.token.secret.key=a<delegation.token.master.key");
    check("delegation.token.master.key=a delegation.token.secret.key=b", "delegation.token.secret.key=b");
    check("control.plane.listener.name=C", "controller.listener.names=C<control.plane.listener.name");
    let [before, after] = TIMESTAMP_LIMITS;
    let old = "log.message.timestamp.difference.max.ms";
    check(&format!("{old}=5 {before}=7"), &format!("{after}=5<{old} {before}=7"));
}

#[test]
fn future_timestamps_stay_unlimited_by_default() {
    let translation = translate(&StaticConfig::default());
    assert_eq!(translation.config, StaticConfig::from_iter([(TIMESTAMP_LIMITS[1], UNLIMITED)]));
}

#[test]
fn values_that_kafka_4_rejects_are_made_valid() {
    check("log.dirs=/a,,/b,", "log.dirs=/a,/b<log.dirs");
    check("advertised.listeners=", "");
    let key = "security.inter.broker.protocol";
    check(&format!("{key}=ssl"), &format!("{key}=SSL<{key}"));
    check("remote.log.manager.copier.thread.pool.size=-1", "");
    for key in ["log.segment.bytes", "offsets.topic.segment.bytes", "transaction.state.log.segment.bytes"] {
        check(&format!("{key}=1000"), &format!("{key}=1048576<{key} Warning:{key}"));
    }
    check("num.partitions=0", "num.partitions=0");
}

#[test]
fn behavior_without_equivalent_is_reported() {
    check("quota.producer.default=9", "quota.producer.default=9 Blocker:quota.producer.default");
    check(&format!("quota.consumer.default={UNLIMITED}"), &format!("quota.consumer.default={UNLIMITED}"));
    check("offsets.commit.required.acks=-1", "offsets.commit.required.acks=-1");
    check("controller.quorum.voters=1@a:1", "Warning:controller.quorum.voters");
    for setting in ["offsets.commit.required.acks=1", "log.message.format.version=0.10.2"] {
        check(setting, &format!("{setting} Warning:{}", setting.split_once('=').unwrap().0));
    }
    let key = KRAFT_MIGRATION_ENABLE;
    check(&format!("{key}=TRUE"), &format!("{key}=TRUE Blocker:{key}"));
}

#[test]
fn protocol_version_must_be_known_and_from_2_4_to_3_9() {
    for (text, major, minor) in [("2.4", 2, 4), ("2.8.2", 2, 8), ("3.7-IV4", 3, 7), ("3.9-IV0", 3, 9)] {
        assert_eq!(text.parse(), Ok(ProtocolVersion { major, minor }));
    }
    for (texts, reason) in [
        (&["2.3", "0.10.2-IV0", "1.1"][..], "too old"),
        (&["2.9", "3.10", "4.0", "3.9-IV1", "3", "x"], "unknown"),
    ] {
        for text in texts {
            assert!(text.parse::<ProtocolVersion>().unwrap_err().contains(reason), "{text}");
            check(
                &format!("{PROTOCOL_VERSION}={text}"),
                &format!("{PROTOCOL_VERSION}={text} Blocker:{PROTOCOL_VERSION}"),
            );
        }
    }
}
