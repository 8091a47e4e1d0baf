"""Apache Kafka's own integration tests, run against Ottla.

The tests come from the published jars of Kafka 4.4.0 (`pom.xml`). The adapter in `java/` replaces the broker
and the controller that a test starts in its JVM with a process of Ottla:

* `Patches` has every change to Kafka's classes. It changes how a test starts and inspects a cluster, and
  never what a test expects.
* `Node` starts and stops a process, with the configuration that `NodeConfig` derives from the test's.
* `ServerParts` and the views show a test the node's metadata and logs. Every other part of a server
  throws `NeedsInternals`.
* `Catalog` finds the tests, and `Worker` runs them.

A test is one invocation of a method, with one set of parameters and one cluster configuration. Its name is
`Class.method`, followed by `#N` if the method can have several. `known_failures.toml` lists each test that
does not pass, with the reason. `counts.tsv` has the resulting numbers, which COMPAT.md shows.

To run some tests and see their failures, from the directory `compat`:

    python3 -m ottla_compat.kafka_tests 'TopicCommandTest.*'
"""
