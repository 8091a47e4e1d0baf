//! Topics that a node in single-node mode creates before it is ready.

use ottla_metadata::config::BrokerConfig;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};

use super::controller::with_context;
use super::{Node, NodeFailure};
use crate::config::internal_topics;

impl Node {
    /// Schedules the creation of `topics` and of the coordinators' internal topics. Their records commit
    /// together with the unfencing, so the shards receive them before [`NodeEffect::Ready`].
    ///
    /// Call it before the first input. It has no effect in cluster mode. The node fails with
    /// [`NodeFailure::InitialTopic`] if the controller rejects a topic.
    ///
    /// [`NodeEffect::Ready`]: super::NodeEffect::Ready
    pub fn set_initial_topics(&mut self, topics: Vec<CreatableTopic>, config: &BrokerConfig) {
        self.initial_topics = topics;
        self.initial_topics.extend([
            internal_topics::consumer_offsets(config),
            internal_topics::transaction_state(config),
            internal_topics::share_group_state(config),
        ]);
    }

    /// Like [`Self::set_initial_topics`], but only for `topics`, and a rejected or existing one is skipped.
    pub fn set_optional_topics(&mut self, topics: &[CreatableTopic]) {
        self.optional_topics = topics.to_vec();
    }

    /// Appends the records of the initial topics. The local broker must be unfenced.
    pub(super) fn create_initial_topics(&mut self) -> Result<(), NodeFailure> {
        let required = std::mem::take(&mut self.initial_topics).into_iter().map(|topic| (topic, true));
        let optional = std::mem::take(&mut self.optional_topics).into_iter().map(|topic| (topic, false));
        for (topic, is_required) in required.chain(optional) {
            let name = topic.name.clone();
            let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
            let now = self.now;
            let seed = self.random.next_u64();
            let control = self.control();
            let outcome = with_context(now, seed, *CreateTopicsRequest::VERSIONS.end(), |context| {
                control.controller.create_topics(&request, context)
            });

            let rejection = match control.append(outcome, now.wall) {
                Ok((response, _)) => {
                    let rejected = response.topics.into_iter().find(|topic| topic.error_code != 0);
                    rejected.map(|topic| topic.error_message.unwrap_or_default())
                }
                Err(error) => Some(error.to_string()),
            };
            if is_required && let Some(reason) = rejection {
                return Err(NodeFailure::InitialTopic { name, reason });
            }
        }
        Ok(())
    }
}
