//! The layers of the static configuration, through the interface of `ottla config check`.

use std::fs;

use ottla_config::Options;
use ottla_server::load_configuration;

/// Variables of a combined node that is a Kafka configuration.
const KRAFT: &str = "
    KAFKA_PROCESS_ROLES=broker,controller
    KAFKA_NODE_ID=1
    KAFKA_LOG_DIRS=DIR/data
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093";

/// Loads and checks a configuration. Each line of `input` is a flag with its value, a variable in upper case,
/// or a line of the file. `DIR` stands for an empty directory.
///
/// Returns a line `key=value # source` for each value, followed by the warnings and the error.
fn report(input: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().to_str().unwrap();
    let mut options = Options::default();
    let mut variables = Vec::new();
    let mut file = String::new();
    for line in input.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let line = line.replace("DIR/", &format!("{root}/"));
        let (flag, value) = line.split_once(' ').unwrap_or((&line, ""));
        match flag {
            "--advertise" => options.advertise = Some(value.into()),
            "--controller-listen" => options.controller_listen = Some(value.into()),
            "--data-dir" => options.data_dir = Some(value.into()),
            "--join" => options.join = Some(value.into()),
            "--listen" => options.listen = Some(value.into()),
            "--node-id" => options.node_id = value.parse().ok(),
            "--secure" => options.secure = true,
            "--set" => options.set.push(value.into()),
            "--zookeeper" => options.zookeeper = Some(value.into()),
            _ if line.starts_with(char::is_uppercase) => {
                let (name, value) = line.split_once('=').unwrap();
                variables.push((name.to_owned(), value.to_owned()));
            }
            _ => file += &format!("{line}\n"),
        }
    }
    if !file.is_empty() {
        fs::write(dir.path().join("file"), file).unwrap();
        options.config = Some(dir.path().join("file"));
    }
    options.environment = variables.into_iter().collect();
    let mut lines = Vec::new();
    let checked = load_configuration(&options).and_then(|configuration| {
        for it in configuration.values() {
            lines.push(format!("{}={} # {}", it.key, it.value.as_deref().unwrap_or("[hidden]"), it.source));
        }
        lines.extend(configuration.warnings().iter().map(|warning| format!("warning: {warning}")));
        ottla_server::check_configuration(&configuration)
    });
    lines.extend(checked.err().map(|error| format!("error: {error:#}")));
    assert!(!dir.path().join("data").exists(), "the check has created the directory");
    format!("\n{}\n", lines.join("\n").replace(root, "DIR"))
}

/// Checks that the report has a line that starts with each line of `expected`, and none that starts with the
/// text after a `!`. Warnings and errors must be expected.
#[track_caller]
fn check(input: &str, expected: &str) {
    let report = report(input);
    for line in expected.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (is_present, start) = line.strip_prefix('!').map_or((true, line), |start| (false, start));
        assert_eq!(report.contains(&format!("\n{start}")), is_present, "`{line}` for {input}\nin{report}");
    }
    for kind in ["warning:", "error:"] {
        let count = report.matches(&format!("\n{kind}")).count();
        assert_eq!(count, expected.matches(kind).count(), "{input}\n{report}");
    }
}

#[test]
fn each_layer_overrides_the_lower_ones_and_is_named_as_source() {
    check(
        r"
        # a comment \
        broker.rack=a\
        b
        num.partitions=2
        message.max.bytes=2
        node.id=2
        log.dirs=DIR/file
        KAFKA_MESSAGE_MAX_BYTES=3
        KAFKA_NODE_ID=3
        KAFKA_LOG_DIRS=DIR/variable
        --node-id 4
        --data-dir DIR/flag
        --set log.dirs=DIR/set",
        "
        broker.rack=ab # DIR/file:2
        num.partitions=2 # DIR/file:4
        message.max.bytes=3 # KAFKA_MESSAGE_MAX_BYTES
        node.id=4 # --node-id
        log.dirs=DIR/set # --set
        group.initial.rebalance.delay.ms=0 # zero-configuration default",
    );
}

#[test]
fn key_hides_its_synonyms_only_in_lower_layers() {
    check("log.retention.ms=5\nKAFKA_LOG_RETENTION_HOURS=1", "log.retention.hours=1\n!log.retention.ms");
    check("log.retention.ms=5\nlog.retention.hours=1", "log.retention.hours=1\nlog.retention.ms=5");
    check("log.dir=DIR/data\nKAFKA_BROKER_ID=7", "log.dir=\nbroker.id=7\n!log.dirs\n!node.id");
    check("broker.id=7\n--node-id 8", "node.id=8\n!broker.id");
    check("metadata.log.dir=DIR/m\n--data-dir DIR/d", "metadata.log.dir=DIR/m\nlog.dirs=DIR/d");
}

#[test]
fn internal_topics_of_partial_configuration_inherit_min_isr() {
    let both = |count| {
        format!("transaction.state.log.min.isr={count}\nshare.coordinator.state.topic.min.isr={count}")
    };
    check("", &both(1));
    check("min.insync.replicas=2", &both(2));
    check("KAFKA_MIN_INSYNC_REPLICAS=3", &both(3));
    check(
        "transaction.state.log.min.isr=1\nKAFKA_MIN_INSYNC_REPLICAS=2",
        "transaction.state.log.min.isr=1\nshare.coordinator.state.topic.min.isr=2",
    );
    check(&format!("{KRAFT}\nCLUSTER_ID=a\nKAFKA_MIN_INSYNC_REPLICAS=3"), "!transaction.state.log.min.isr");
}

#[test]
fn kafka_configuration_gets_no_zero_configuration_defaults() {
    let absent = "!transaction.state.log.min.isr\n!ottla.replication.factor.max\n!group.initial";
    check(&format!("{KRAFT}\nCLUSTER_ID=a"), absent);
    check(&format!("{KRAFT}\n--join a:1"), "error: --join cannot be combined");
    check(&format!("{KRAFT}\nOTTLA_SECURE=true"), "error: --secure cannot be combined");
    let bitnami = KRAFT.replace("KAFKA_", "KAFKA_CFG_");
    check(
        &format!("{bitnami}\nKAFKA_CLUSTER_ID=a"),
        "offsets.topic.replication.factor=1 # default of Bitnami",
    );
}

#[test]
fn address_flag_changes_only_its_own_listener() {
    let file = "listeners=PLAINTEXT://127.0.0.1:1000,CONTROLLER://127.0.0.1:2000";
    for (input, listeners) in [
        (String::new(), "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
        ("--listen 7000".into(), "PLAINTEXT://localhost:7000,CONTROLLER://localhost:7001"),
        ("--listen 0.0.0.0".into(), "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093"),
        ("OTTLA_LISTEN=:0".into(), "PLAINTEXT://:0,CONTROLLER://:0"),
        ("--listen 5\nOTTLA_CONTROLLER_LISTEN=9".into(), "PLAINTEXT://localhost:5,CONTROLLER://localhost:9"),
        ("listeners=PLAINTEXT://:5".into(), "PLAINTEXT://:5,CONTROLLER://:6"),
        ("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:5".into(), "PLAINTEXT://0.0.0.0:5,CONTROLLER://0.0.0.0:6"),
        (format!("{file}\n--controller-listen :3000"), "PLAINTEXT://127.0.0.1:1000,CONTROLLER://:3000"),
        (format!("{file}\n--listen 3000"), "PLAINTEXT://127.0.0.1:3000,CONTROLLER://127.0.0.1:2000"),
    ] {
        check(&input, &format!("listeners={listeners} #"));
    }
    assert!(report("--listen [::1]:5").contains("listeners=PLAINTEXT://[::1]:5,CONTROLLER://[::1]:6 #"));
    for address in ["::1", "a:b", "a:70000", "PLAINTEXT://a:1", "a,b", "[a]", ""] {
        check(&format!("--listen {address}"), "error: invalid --listen");
    }
    check("--listen 65535", "error: no port follows 65535");
    check("--listen 5\n--controller-listen 5", "error: PLAINTEXT and CONTROLLER both use port 5");
    check(
        &format!("{file}\nadvertised.listeners=PLAINTEXT://a:1000\n--listen 3000"),
        "advertised.listeners=PLAINTEXT://a:1000\nwarning: advertised address may be unreachable",
    );
}

#[test]
fn added_controller_listener_of_secured_node_is_local() {
    let report = report("listeners=SASL_PLAINTEXT://:5");
    assert!(report.contains("listeners=SASL_PLAINTEXT://:5,CONTROLLER://localhost:6 #"), "{report}");
}

#[test]
fn advertise_sets_all_hosts_and_the_port_of_the_client_listener() {
    check("--listen 0.0.0.0\n--advertise a:7", "advertised.listeners=PLAINTEXT://a:7,CONTROLLER://a:9093 #");
    check(
        "--secure\n--data-dir DIR/data\n--listen :5\nOTTLA_ADVERTISE=a",
        "advertised.listeners=CLIENT://a:5,CONTROLLER://a:6,INTERNAL://a:7 # OTTLA_ADVERTISE",
    );
    check("--advertise a", "warning: advertised address may be unreachable");
    for address in ["0.0.0.0", ":5", "5", "[::]:5"] {
        check(&format!("--advertise {address}"), "error: invalid --advertise");
    }
}

#[test]
fn defaults_of_package_yield_to_every_layer() {
    let image = "OTTLA_DEFAULT_LISTEN=0.0.0.0:9092\nOTTLA_DEFAULT_ADVERTISE=a\nOTTLA_DEFAULT_CLUSTER_ID=b";
    check(image, "listeners=PLAINTEXT://0.0.0.0:9092,\nadvertised.listeners=PLAINTEXT://a:9092,");
    check(&format!("{image}\n--join c:1"), "listeners=PLAINTEXT://0.0.0.0:9092,\n!advertised");
    check(&format!("{image}\n{KRAFT}"), "listeners=PLAINTEXT://:9092,\n!advertised");
}

#[test]
fn every_spelling_of_a_listener_and_a_mechanism_resolves() {
    let map = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,A_B:SSL,C-D:SSL,SASL_PLAIN:SSL";
    for (name, key) in [
        ("LISTENER_NAME_A__B_SCRAM___SHA___256_SASL_JAAS_CONFIG", "a_b.scram-sha-256.sasl.jaas.config"),
        ("CFG_LISTENER_NAME_A_B_SCRAM_SHA_512_SASL_JAAS_CONFIG", "a_b.scram-sha-512.sasl.jaas.config"),
        ("LISTENER_NAME_C___D_SCRAM-SHA-512_SASL_JAAS_CONFIG", "c-d.scram-sha-512.sasl.jaas.config"),
        ("LISTENER_NAME_C_D_SSL_KEY_PASSWORD", "c-d.ssl.key.password"),
        ("LISTENER_NAME_SASL_PLAIN_SSL_KEY_PASSWORD", "sasl_plain.ssl.key.password"),
        ("LISTENER_NAME_SASL_PLAIN_PLAIN_SASL_JAAS_CONFIG", "sasl_plain.plain.sasl.jaas.config"),
    ] {
        check(&format!("{map}\nKAFKA_{name}=x"), &format!("listener.name.{key}=[hidden] # KAFKA_{name}"));
    }
}

#[test]
fn empty_variable_is_unset_unless_empty_has_a_meaning() {
    check(
        "num.partitions=2\nKAFKA_NUM_PARTITIONS=\nKAFKA_X=\nKAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM=",
        "num.partitions=2\nssl.endpoint.identification.algorithm= #",
    );
}

#[test]
fn variables_of_jvm_and_kubernetes_are_ignored_quietly() {
    let variables = "KAFKA_HEAP_OPTS=-Xmx1g KAFKA_JMX_PORT=1 KAFKA_HOME=/opt KAFKA_LOG4J_LOGGERS=a=WARN \
        KAFKA_JVM_PERFORMANCE_OPTS=-server KAFKA_VERSION=4 KAFKA_PORT=tcp://10.0.0.1:9092 \
        KAFKA_SERVICE_HOST=10.0.0.1 KAFKA_SERVICE_PORT=9092 KAFKA_UI_SERVICE_PORT_HTTP_WEB=80 \
        KAFKA_0_PORT_9092_TCP_ADDR=10.0.0.1 KAFKA_PORT_9092_TCP=tcp://10.0.0.1:9092 \
        KAFKA_PORT_9092_TCP_PORT=9092 KAFKA_CFG_PORT_1_UDP_PROTO=udp OTTLA_PORT=tcp://10.0.0.1:9092 \
        OTTLA_SERVICE_HOST=10.0.0.1 OTTLA_BOOTSTRAP=a:1 OTTLA_BIN=a";
    assert_eq!(report(&variables.replace(' ', "\n")), report(""));
}

#[test]
fn unknown_key_warns_with_suggestion_in_spelling_of_its_source() {
    for (input, reason) in [
        ("log.segmnet.bytes=1", "did you mean log.segment.bytes?"),
        ("--set segment.bytes=1", "did you mean log.segment.bytes?"),
        ("KAFKA_NUM_PARTITION=1", "did you mean KAFKA_NUM_PARTITIONS?"),
        ("KAFKA_CFG_NUMPARTITIONS=1", "did you mean KAFKA_CFG_NUM_PARTITIONS?"),
        ("KAFKA_ADVERTISED_HOST_NAME=a", "did you mean KAFKA_ADVERTISED_LISTENERS?"),
        ("OTTLA_SHARD_COUNT=1", "did you mean KAFKA_OTTLA_SHARD_COUNT?"),
        ("OTTLA_ADVERTIZE=a", "did you mean OTTLA_ADVERTISE?"),
        ("KAFKA_TOPIC=a", "the key is unknown\n"),
        ("KAFKA_SECURITY_PROTOCOL=SSL", "the key is unknown\n"),
        ("KAFKA_CONFLUENT_BALANCER_ENABLE=false", "only Confluent Server has this key"),
    ] {
        check(input, "warning:");
        assert!(report(input).contains(reason), "{}", report(input));
    }
    check("num.io.threads=8", "num.io.threads=8");
}

#[test]
fn security_setting_that_kafka_would_ignore_produces_warning() {
    for (input, warning) in [
        (
            "KAFKA_CLIENT_USERS=a\nKAFKA_CLIENT_PASSWORDS=b",
            "KAFKA_CLIENT_USERS: no listener requires a login",
        ),
        ("KAFKA_SSL_KEYSTORE_FILENAME=a", "KAFKA_SSL_KEYSTORE_FILENAME: no listener uses TLS"),
    ] {
        check(input, &format!("warning: environment variable has no effect: {warning}"));
    }
    let start = "warning: configuration key has no effect";
    check(
        "KAFKA_TLS_TYPO_CLIENT_AUTH=required",
        &format!("{start}: KAFKA_TLS_TYPO_CLIENT_AUTH: no listener"),
    );
}

#[test]
fn misspelled_safety_key_is_rejected_unless_kafka_runs_with_the_configuration() {
    for (input, intended) in [
        ("KAFKA_AUTHORISER_CLASS_NAME=a", "KAFKA_AUTHORIZER_CLASS_NAME"),
        ("ssl.client.auht=required", "ssl.client.auth"),
        ("logs.dirs=DIR/data", "log.dirs"),
        ("--set retention.ms=-1", "log.retention.ms"),
    ] {
        let hint = format!("did you mean {intended}?");
        let partial = report(input);
        assert!(partial.starts_with("\nerror:") && partial.contains(&hint), "{partial}");

        let of_kafka = report(&format!("process.roles=broker,controller\nnode.id=1\n{input}"));
        assert!(
            of_kafka.lines().any(|line| line.starts_with("warning:") && line.contains(&hint)),
            "{of_kafka}"
        );
    }
}

#[test]
fn syntax_of_a_shell_is_rejected_unless_kafka_runs_with_the_configuration() {
    for (input, remedy) in [
        ("--set KAFKA_LOG_DIRS=DIR/data", "set it in the environment, or write log.dirs"),
        ("num.partitions=1\nexport KAFKA_CFG_LOG_DIRS=DIR/data", "or write log.dirs"),
        ("num.partitions=1\nexport OTTLA_SECURE=true", "OTTLA_SECURE is an environment variable"),
        ("log.dirs=\"DIR/data\"", "write only the path"),
        ("log.dirs=DIR/data # data", "write only the path"),
        ("KAFKA_METADATA_LOG_DIR=~/data", "write only the path"),
    ] {
        let partial = report(input);
        assert!(partial.starts_with("\nerror:") && partial.contains(remedy), "{partial}");

        let of_kafka = report(&format!("process.roles=broker,controller\nnode.id=1\n{input}"));
        assert!(!of_kafka.contains(remedy), "{of_kafka}");
    }

    let existing = tempfile::Builder::new().suffix(" # data").tempdir().unwrap();
    let accepted = report(&format!("log.dirs={}", existing.path().display()));
    assert!(accepted.contains("\nlog.dirs="), "{accepted}");
}

#[test]
fn unreadable_trust_store_of_the_jvm_is_not_replaced_by_public_cas() {
    check(
        "KAFKA_OPTS=-Djavax.net.ssl.trustStore=DIR/missing",
        "error: the file of -Djavax.net.ssl.trustStore",
    );
}

#[test]
fn security_setting_that_cannot_be_honored_is_rejected() {
    for (input, error) in [
        ("KAFKA_AUTHORIZER_CLASS_NAME=a.B", "KAFKA_AUTHORIZER_CLASS_NAME: authorizer.class.name is not"),
        ("KAFKA_CLIENT_USERS=a,b\nKAFKA_CLIENT_PASSWORDS=b", "KAFKA_CLIENT_PASSWORDS must have one"),
        ("KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1", "listener SASL_PLAINTEXT uses SASL, and Ottla has no"),
        ("KAFKA_SSL_KEY_PASSWORD_FILE=DIR/none", "cannot read DIR/none (KAFKA_SSL_KEY_PASSWORD_FILE)"),
        ("ALLOW_PLAINTEXT_LISTENER=no", "ALLOW_PLAINTEXT_LISTENER forbids"),
        ("OTTLA_SECURE=on", "OTTLA_SECURE must be"),
    ] {
        check(input, &format!("error: {error}"));
    }
}

#[test]
fn check_reports_what_serve_would_reject() {
    check("KAFKA_NUM_PARTITIONS=many", "error: KAFKA_NUM_PARTITIONS: Invalid value many");
    check("--listen 192.0.2.1", "error: listener PLAINTEXT cannot be bound");
    check("OTTLA_HTTP_LISTEN=a", "error: ottla.http.listener");
    check("log.dirs=DIR/file", "error: DIR/file is not a writable directory");
    check("CLUSTER_ID=a b", "error: invalid CLUSTER_ID");
    check(KRAFT, "error: DIR/data is not formatted");
    let tls = report("listeners=PLAINTEXT://:1,SSL://:3\nssl.keystore.location=DIR/none");
    assert!(tls.split_once("\nerror: ").is_some_and(|(_, error)| error.contains("DIR/none")), "{tls}");
}

#[test]
fn resolved_placeholder_is_not_shown() {
    check(
        "
        KAFKA_CONFIG_PROVIDERS=env
        KAFKA_CONFIG_PROVIDERS_ENV_CLASS=org.apache.kafka.common.config.provider.EnvVarConfigProvider
        KAFKA_BROKER_RACK=${env:RACK}
        RACK=secret",
        "broker.rack=${env:RACK} #",
    );
}

#[test]
fn controller_is_formatted_as_standalone_only_if_it_names_no_other() {
    let servers = |list: &str| format!("{KRAFT}\nKAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={list}");
    for (input, flags) in [
        (KRAFT.to_owned(), "$(ottla storage random-uuid) --standalone"),
        (servers("localhost:9093"), "$(ottla storage random-uuid) --standalone"),
        (servers("localhost:9193"), "ID --no-initial-controllers"),
        (servers("192.0.2.1:9093"), "ID --no-initial-controllers"),
        (servers("localhost:9093,192.0.2.1:9093"), "ID --initial-controllers ID@HOST:PORT:DIRECTORY-ID,..."),
        (format!("{KRAFT}\nKAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093"), "ID"),
    ] {
        let report = report(&input);
        assert!(report.contains(&format!("  ottla storage format --cluster-id {flags}\n")), "{report}");
    }
    let two = servers("localhost:9093,192.0.2.1:9093") + "\nCLUSTER_ID=a";
    check(&two, "error: the initial voters are unknown");
    check(&format!("{two}\nKAFKA_CONTROLLER_QUORUM_AUTO_JOIN_ENABLE=true"), "");
    check(&format!("{two}\nKAFKA_INITIAL_CONTROLLERS=1@[::1]:9093:MkU3OEVBNTcwNTJENDM2Qg"), "");
    for text in ["1@a:1", "a@a:1:MkU3OEVBNTcwNTJENDM2Qg", "1@a:1:x"] {
        check(
            &format!("{two}\nKAFKA_INITIAL_CONTROLLERS={text}"),
            "error: invalid KAFKA_INITIAL_CONTROLLERS",
        );
    }
}

/// The start of a ZooKeeper configuration.
const ZOOKEEPER: &str = "zookeeper.connect=zk:2181/kafka\nlog.dirs=DIR/data\n";

#[test]
fn stock_zookeeper_files_of_kafka_2_4_to_3_9_have_no_warnings() {
    // The files of these releases have the same keys, and differ only in the last value.
    let stock = "broker.id=0 num.network.threads=3 num.io.threads=8 socket.send.buffer.bytes=102400 \
        socket.receive.buffer.bytes=102400 socket.request.max.bytes=104857600 num.partitions=1 \
        num.recovery.threads.per.data.dir=1 offsets.topic.replication.factor=1 \
        transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1 log.retention.hours=168 \
        log.segment.bytes=1073741824 log.retention.check.interval.ms=300000 \
        group.initial.rebalance.delay.ms=0 zookeeper.connection.timeout.ms=6000";
    check(
        &format!("{ZOOKEEPER}{}", stock.replace(' ', "\n")),
        "
        node.id=0 # translated from broker.id (DIR/file:3)
        process.roles=broker,controller
        listeners=PLAINTEXT://:9092,CONTROLLER://:10092
        log.message.timestamp.after.max.ms=9223372036854775807 # default of Kafka 3.9
        zookeeper.connect=zk:2181/kafka # DIR/file:1
        !broker.id
        !advertised.listeners
        !ottla.replication.factor.max",
    );
}

#[test]
fn controller_listener_is_modeled_on_inter_broker_listener() {
    let plain = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let listeners = format!(
        "{ZOOKEEPER}
        listeners=CONTROLLER://:10094,INNER://127.0.0.1:9094
        advertised.listeners=CONTROLLER://a:1,INNER://b:9094
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,INNER:SASL_PLAINTEXT
        inter.broker.listener.name=INNER
        sasl.mechanism.inter.broker.protocol=PLAIN
        listener.name.inner.sasl.enabled.mechanisms=PLAIN
        listener.name.inner.max.connections=5"
    );
    let entry = format!("{plain} required username=a password=b user_a=b;");
    let expected = "
        listeners=CONTROLLER://:10094,INNER://127.0.0.1:9094,OTTLA_CONTROLLER://127.0.0.1:10095
        advertised.listeners=CONTROLLER://a:1,INNER://b:9094,OTTLA_CONTROLLER://b:10095
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,INNER:SASL_PLAINTEXT,OTTLA_CONTROLLER:SASL_
        sasl.mechanism.controller.protocol=PLAIN # translated from sasl.mechanism.inter.broker.protocol
        listener.name.ottla_controller.sasl.enabled.mechanisms=PLAIN
        !listener.name.ottla_controller.max.connections";
    check(
        &format!("{listeners}\nlistener.name.inner.plain.sasl.jaas.config={entry}"),
        &format!("{expected}\nlistener.name.ottla_controller.plain.sasl.jaas.config=[hidden]"),
    );
    let jaas = tempfile::NamedTempFile::new().unwrap();
    fs::write(jaas.path(), format!("inner.KafkaServer {{ {entry} }};")).unwrap();
    check(
        &format!("{listeners}\nKAFKA_OPTS=-Djava.security.auth.login.config={}", jaas.path().display()),
        expected,
    );
}

#[test]
fn controller_listener_of_zookeeper_configuration_can_be_chosen() {
    for (input, expected) in [
        ("listeners=PLAINTEXT://:65000", "listeners=PLAINTEXT://:65000,CONTROLLER://:64000"),
        ("listeners=PLAINTEXT://:0", "listeners=PLAINTEXT://:0,CONTROLLER://:0"),
        ("--listen 9000", "listeners=PLAINTEXT://:9000,CONTROLLER://:10000"),
        (
            "--advertise a:32001",
            "listeners=PLAINTEXT://:9092,CONTROLLER://:33001
             advertised.listeners=PLAINTEXT://a:32001,CONTROLLER://a:33001
             warning: controller port may be unreachable",
        ),
        ("--controller-listen 7", "listeners=PLAINTEXT://:9092,CONTROLLER://:7"),
        (
            "advertised.host.name=a\n--controller-listen 127.0.0.1:7",
            "listeners=PLAINTEXT://:9092,CONTROLLER://127.0.0.1:7\nadvertised.listeners=PLAINTEXT://a:9092 #",
        ),
        ("--set controller.listener.names=Q", "listeners=PLAINTEXT://:9092,Q://:10092"),
        (
            "listeners=PLAINTEXT://:1,C://:2\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT
             advertised.listeners=PLAINTEXT://a:1,C://b:3\ncontrol.plane.listener.name=C",
            "listeners=PLAINTEXT://:1,C://:2 #\nadvertised.listeners=PLAINTEXT://a:1,C://b:3 #
             controller.listener.names=C # translated from control.plane.listener.name",
        ),
        ("inter.broker.listener.name=X", "error: the inter-broker listener X is not in listeners"),
    ] {
        check(&format!("{ZOOKEEPER}{input}"), expected);
    }
}

#[test]
fn only_default_controller_port_is_replaced() {
    for (controller_listen, port) in [(None, 5), (Some("localhost"), 5), (Some("7"), 7)] {
        let environment =
            [("KAFKA_ZOOKEEPER_CONNECT", "a"), ("KAFKA_ADVERTISED_PORT", "1")].into_iter().collect();
        let controller_listen = controller_listen.map(str::to_owned);
        let options = Options { environment, controller_listen, ..Options::default() };
        let mut configuration = load_configuration(&options).unwrap();
        configuration.set_controller_port(5);
        let node = configuration.resolve().unwrap().node;
        assert_eq!((node.listeners[1].port, node.advertised_controller_listeners[0].port), (port, port));
    }
}

#[test]
fn generated_broker_id_is_taken_from_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("meta.properties"), "version=0\nbroker.id=1007\ncluster.id=a\n").unwrap();
    let stored = format!("{ZOOKEEPER}log.dirs={}", dir.path().display());
    check(&stored, "node.id=1007 # id in meta.properties");
    check(&format!("{stored}\nbroker.id=-1"), "node.id=1007 # id in meta.properties");
    check(&format!("{stored}\nbroker.id=1"), "error: ");
    check(&format!("{ZOOKEEPER}reserved.broker.max.id=50"), "node.id=51 #");
    check(&format!("{ZOOKEEPER}broker.id.generation.enable=false"), "error: broker.id is not set");
}

#[test]
fn zookeeper_configuration_is_read_from_variables_of_images() {
    check(
        "KAFKA_ZOOKEEPER_CONNECT=a\nKAFKA_BROKER_ID=2\nKAFKA_LOG_DIRS=DIR/data
         KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://b:29092\nKAFKA_INTER_BROKER_PROTOCOL_VERSION=2.8
         KAFKA_ZOOKEEPER_CLIENT_CNXN_SOCKET=a.B\nKAFKA_PASSWORD_ENCODER_SECRET=secret",
        "node.id=2 # translated from broker.id (KAFKA_BROKER_ID)
         listeners=PLAINTEXT://0.0.0.0:29092,CONTROLLER://0.0.0.0:30092
         advertised.listeners=PLAINTEXT://b:29092,CONTROLLER://b:30092
         password.encoder.secret=[hidden]
         !offsets.topic.replication.factor",
    );
    check(
        "KAFKA_ZOOKEEPER_CONNECT=a\nKAFKA_ADVERTISED_HOST_NAME=b\nKAFKA_PORT=9000\nKAFKA_LOG_DIRS=DIR/data
         HOSTNAME_COMMAND=hostname",
        "advertised.listeners=PLAINTEXT://b:9000,CONTROLLER://b:10000
         offsets.topic.replication.factor=1 # default of wurstmeister's image
         warning: environment variable has no effect: HOSTNAME_COMMAND",
    );
    let bitnami =
        "KAFKA_CFG_ZOOKEEPER_CONNECT=a\nKAFKA_CFG_LOG_DIRS=DIR/data\nKAFKA_CFG_ZOOKEEPER_SET_ACL=true";
    check(bitnami, "offsets.topic.replication.factor=1\nerror: cannot load the credentials for ZooKeeper");
    check(
        &format!(
            "{bitnami}\nKAFKA_ZOOKEEPER_PROTOCOL=SASL_SSL\nKAFKA_ZOOKEEPER_USER=a\nKAFKA_ZOOKEEPER_PASSWORD=b
             KAFKA_ZOOKEEPER_TLS_VERIFY_HOSTNAME=no\nKAFKA_ZOOKEEPER_TLS_KEYSTORE_PASSWORD=c"
        ),
        "zookeeper.ssl.client.enable=true\nzookeeper.ssl.endpoint.identification.algorithm= #
         zookeeper.ssl.keystore.password=[hidden]",
    );
}

#[test]
fn zookeeper_flag_keeps_zero_configuration_defaults() {
    for option in ["--zookeeper a", "OTTLA_ZOOKEEPER=a", "--set zookeeper.connect=a"] {
        check(
            &format!("{option}\n--data-dir DIR/data"),
            "listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\nnode.id=1\nzookeeper.connect=a
             ottla.replication.factor.max=3\n!log.message.timestamp.after.max.ms",
        );
    }
}

#[test]
fn zookeeper_configuration_that_cannot_be_honored_is_rejected() {
    for (input, error) in [
        ("inter.broker.protocol.version=2.3", "DIR/file:3: inter.broker.protocol.version: 2.3 is too old"),
        ("zookeeper.metadata.migration.enable=true", "DIR/file:3: zookeeper.metadata.migration.enable: "),
        ("authorizer.class.name=a.Authorizer", "DIR/file:3: authorizer.class.name is not supported"),
        ("principal.builder.class=a.Builder", "DIR/file:3: principal.builder.class is not supported"),
        ("zookeeper.connect=a:b", "DIR/file:3: zookeeper.connect: `a:b` is not an address"),
        ("--join a:1", "--join"),
        ("--secure", "DIR/file:1: --secure cannot be combined with ZooKeeper"),
    ] {
        let report = report(&format!("{ZOOKEEPER}{input}"));
        assert!(report.split_once("\nerror: ").is_some_and(|(_, text)| text.contains(error)), "{report}");
    }
}

#[test]
fn kraft_configuration_ignores_zookeeper_unless_kafkas_migration_is_enabled() {
    let kraft = format!("{KRAFT}\nCLUSTER_ID=a\nKAFKA_ZOOKEEPER_CONNECT=a");
    check(
        &format!("{kraft}\nKAFKA_ADVERTISED_HOST_NAME=a"),
        "warning: environment variable has no effect: KAFKA_ADVERTISED_HOST_NAME
         warning: configuration key has no effect: KAFKA_ZOOKEEPER_CONNECT: a KRaft node
         !log.message.timestamp.after.max.ms",
    );
    check(&format!("{kraft}\n--zookeeper a"), "error: --zookeeper cannot be combined");
    check(
        &format!("{kraft}\nKAFKA_ZOOKEEPER_METADATA_MIGRATION_ENABLE=true"),
        "error: KAFKA_ZOOKEEPER_CONNECT: Ottla cannot take part",
    );
}

#[test]
fn url_of_the_object_store_with_a_secret_is_rejected_by_the_loading() {
    let set = vec!["ottla.remote.storage.url=s3://b/p?secret_access_key=hunter2".to_owned()];
    let error = load_configuration(&Options { set, ..Options::default() }).err().unwrap().to_string();
    assert!(error.contains("must not contain credentials") && !error.contains("hunter2"), "{error}");
}

#[test]
fn only_a_configuration_without_kafkas_roles_gets_the_strict_security_defaults() {
    check(
        "num.partitions=2",
        "ottla.authorizer.ignore.acls=false\nottla.http.read.only=auto\nottla.ssl.strict.trust.enable=true\n\
         sasl.oauthbearer.allow.unverified.issuer=false",
    );
    check(
        "process.roles=controller\nnode.id=1\ncontroller.listener.names=C\nlisteners=C://localhost:9093\n\
         listener.security.protocol.map=C:PLAINTEXT\ncontroller.quorum.voters=1@localhost:9093\n\
         log.dirs=DIR/data\nCLUSTER_ID=5L6g3nShT-eMCtK--X86sw",
        "!ottla.authorizer.ignore.acls\n!ottla.http.read.only\n!ottla.ssl.strict.trust.enable\n\
         !sasl.oauthbearer.allow.unverified.issuer",
    );
}
