//! The topics of a queue. All are planned and validated first, so that a mistake changes none of them.

use anyhow::ensure;
use ottla_client::{Admin, ConfigChange, ConfigResource, Error, NewTopic};
use ottla_metadata::config::queues::{DELAY_SOURCE, DELAY_TARGET};
use ottla_protocol::error::ErrorCode;

/// A topic to create, or to alter if it exists.
pub(super) struct TopicPlan {
    pub name: String,
    pub exists: bool,
    /// The number of partitions, or `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The number of replicas, or `None` for the broker's default.
    pub replication_factor: Option<i16>,
    /// The configs of a new topic.
    configs: Vec<(String, String)>,
    /// The changes of an existing topic.
    changes: Vec<ConfigChange>,
}

impl TopicPlan {
    /// Returns a plan that creates the topic `name` if it is missing.
    pub async fn find(admin: &Admin, name: &str) -> Result<Self, Error> {
        let topic = match admin.describe_topics(&[name]).await?.pop().map(|(_, result)| result) {
            Some(Err(error)) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => None,
            found => found.transpose()?,
        };
        let first = topic.as_ref().and_then(|topic| topic.partitions.first());

        Ok(Self {
            name: name.to_owned(),
            exists: topic.is_some(),
            partitions: topic.as_ref().map(|topic| topic.partition_count()),
            replication_factor: first.and_then(|partition| i16::try_from(partition.replicas.len()).ok()),
            configs: Vec::new(),
            changes: Vec::new(),
        })
    }

    /// Sets a config, whether or not the topic exists.
    pub fn set(&mut self, key: &str, value: &str) {
        self.set_if_new(key, value);
        self.changes.push(ConfigChange::set(key, value));
    }

    /// Sets a config only if the topic is created.
    pub fn set_if_new(&mut self, key: &str, value: &str) {
        self.configs.push((key.to_owned(), value.to_owned()));
    }

    /// Turns off each limit among `keys` that an existing topic has only from the brokers' defaults. Returns
    /// `true` if there is one.
    pub async fn lift_default_limits(&mut self, admin: &Admin, keys: &[&str]) -> Result<bool, Error> {
        if !self.exists {
            return Ok(false);
        }

        let mut configs = admin.describe_configs(&self.resource()).await?;
        configs.retain(|config| {
            keys.contains(&&*config.name) && !config.is_override() && config.value.as_deref() != Some("-1")
        });
        self.changes.extend(configs.iter().map(|config| ConfigChange::set(&config.name, "-1")));
        Ok(!configs.is_empty())
    }

    /// Returns a plan for the topic `name`. A new one gets the partitions, replicas and limits of this topic,
    /// so that a record keeps its partition number when it moves between them.
    pub async fn find_similar(&self, admin: &Admin, name: &str) -> Result<Self, Error> {
        let mut plan = Self::find(admin, name).await?;
        plan.partitions = plan.partitions.or(self.partitions);
        plan.replication_factor = plan.replication_factor.or(self.replication_factor);

        if self.exists {
            for config in admin.describe_configs(&self.resource()).await? {
                if config.is_override()
                    && ["max.message.bytes", "min.insync.replicas"].contains(&&*config.name)
                {
                    plan.set_if_new(&config.name, &config.value.unwrap_or_default());
                }
            }
        }
        Ok(plan)
    }

    /// Makes this topic the target of the delay topic `source`, and returns the plan for that.
    ///
    /// Errors: `source` exists with another purpose.
    pub async fn add_delay_topic(&mut self, admin: &Admin, source: &str) -> anyhow::Result<Self> {
        let topic = &self.name;
        let mut plan = self.find_similar(admin, source).await?;
        if plan.exists {
            let target = admin.describe_topic_config(&[source], DELAY_TARGET).await?.remove(source);
            ensure!(
                target.as_ref() == Some(topic),
                "topic {source} exists, and is not a delay topic of {topic}\n  Choose another name with `ottla \
                 queue delay {topic} --delay-topic NAME`. Or, to move all its records to {topic}, first run \
                 `ottla topic alter {source} --set {DELAY_TARGET}={topic}`."
            );
        }

        plan.set(DELAY_TARGET, topic);
        // Apache Kafka would apply its default retention to the waiting records.
        plan.set("retention.ms", "-1");

        self.set_if_new(DELAY_SOURCE, source);
        self.changes.push(ConfigChange::Append { name: DELAY_SOURCE.to_owned(), value: source.to_owned() });
        Ok(plan)
    }

    fn resource(&self) -> ConfigResource {
        ConfigResource::Topic(self.name.clone())
    }

    fn to_new_topic(&self) -> NewTopic {
        let topic = NewTopic::new(&self.name)
            .partitions(self.partitions.unwrap_or(-1))
            .replication_factor(self.replication_factor.unwrap_or(-1));
        self.configs.iter().fold(topic, |topic, (key, value)| topic.config(key, value))
    }
}

/// Returns the error that [`apply`] would return, without changing anything.
pub(super) async fn validate(admin: &Admin, plans: &[TopicPlan]) -> Result<(), Error> {
    for plan in plans {
        if !plan.exists {
            let results = admin.validate_topics(&[plan.to_new_topic()]).await?;
            results.into_iter().try_for_each(|(_, result)| result.map(drop))?;
        } else if !plan.changes.is_empty() {
            admin.validate_configs(&plan.resource(), &plan.changes).await?;
        }
    }
    Ok(())
}

/// Creates or alters the topics, in order.
pub(super) async fn apply(admin: &Admin, plans: &[TopicPlan]) -> Result<(), Error> {
    for plan in plans {
        if !plan.exists {
            admin.create_topic(&plan.to_new_topic()).await?;
        } else if !plan.changes.is_empty() {
            admin.alter_configs(&plan.resource(), &plan.changes).await?;
        }
    }
    Ok(())
}

/// Returns the names of the topics that `plans` create.
pub(super) fn created(plans: &[TopicPlan]) -> Vec<&str> {
    plans.iter().filter(|plan| !plan.exists).map(|plan| plan.name.as_str()).collect()
}
