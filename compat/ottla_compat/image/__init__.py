"""The container image: its build, its defaults, the conventions of Kafka's images, and the Compose files."""
