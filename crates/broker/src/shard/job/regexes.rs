//! Resolution of a consumer group's regular expressions to the topics that a member may describe.
//!
//! Source: Kafka `TopicRegexResolver.filterTopicDescribeAuthorizedTopics`.

use ottla_coordinator::group::{RegexJob, ResolvedRegexes};
use ottla_protocol::api::ApiKey;

use crate::config::internal_topics::internal_context;
use crate::request::RequestContext;
use crate::security::Principal;
use crate::security::access::Access;
use crate::security::authorizer::Authorizer;

/// A [`RegexJob`] with the ACLs that it applies.
#[derive(Debug)]
pub struct RegexResolution {
    pub(crate) job: RegexJob,
    pub(crate) authorizer: Authorizer,
}

impl RegexResolution {
    /// Resolves the expressions with the rights of the member whose request has started the job.
    pub(crate) fn run(self) -> ResolvedRegexes {
        let Some(requester) = self.job.requester() else { return self.job.run(|_| true) };

        let context = RequestContext {
            principal: Principal::User(requester.user.as_str().into()),
            client_address: requester.address,
            ..internal_context(ApiKey::ConsumerGroupHeartbeat)
        };
        let access = Access::new(&self.authorizer, &context);
        self.job.run(|topic| access.sees_topic(topic))
    }
}
