//! The diagnosis of a client that a quota slows down.

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::image::{ClientQuota, ClientQuotaType, EntityMatch};
use ottla_protocol::types::BrokerId;
use ottla_reports::format;
use ottla_reports::format::shell_word;
use ottla_reports::report::{Finding, Severity, Subject};

use super::table::{ClientKey, ClientView};
use crate::viewer::Viewer;

/// Minimum share of the recent time in which the client was muted.
const RATIO_MIN: f64 = 0.1;
/// Minimum number of recent samples with a throttle time, so that one burst is no finding.
const SAMPLES_MIN: usize = 3;

/// Returns the finding `throttled_client`, if its present quota keeps throttling `client`.
pub(super) fn finding(client: &ClientView<'_>, node: BrokerId, viewer: &Viewer<'_>) -> Option<Finding> {
    let (quota_type, ratio) = client.throttling()?;
    if ratio < RATIO_MIN || client.throttled_sample_count() < SAMPLES_MIN {
        return None;
    }

    // The samples show nothing about a quota that has changed since the latest one.
    let quota = client.quota(viewer, quota_type)?;
    if client.sampled_quota() != Some(quota) {
        return None;
    }

    let ClientKey { client_id, host, .. } = client.key;
    let key = quota_type.key();
    let (usage, elapsed) = client.usage_under_quota();
    let rate = |count: u64| count as f64 / elapsed.as_secs_f64();
    let observed = match quota_type {
        ClientQuotaType::Produce => format!("sent {}", format::byte_rate(rate(usage.bytes_in))),
        ClientQuotaType::Fetch => format!("received {}", format::byte_rate(rate(usage.bytes_out))),
        ClientQuotaType::Request | ClientQuotaType::ControllerMutation => {
            format!("sent {:.1} requests per second", rate(usage.request_count))
        }
    };

    let share = format::percent(ratio);
    let period = format::duration(elapsed.as_secs_f64());
    // Names may contain control characters, and findings are printed to terminals.
    let principal = client.key.principal().escape_debug().to_string();
    let mut evidence = vec![
        format!("Broker {node} muted it for {share} of the last {period}."),
        format!("In that time it {observed}, as {principal} from {host}."),
    ];

    // The limit is a config, so only a viewer that may describe the configs receives it.
    let mut remedy =
        "If the limit is intended, reduce the client's load. Otherwise raise the quota".to_owned();
    if viewer.check_cluster(AclOperation::DescribeConfigs).is_ok() {
        evidence.push(describe(quota_type, quota));
        remedy += &format!(": `{}`", command(client.key, quota_type, quota));
    }

    Some(Finding {
        kind: "throttled_client".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Client(client_id.to_string()),
        summary: format!("Client {client_id:?} is slowed down by the quota {key}."),
        evidence,
        remedy: remedy + ".",
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

fn describe(quota_type: ClientQuotaType, ClientQuota { limit, user, client_id }: ClientQuota) -> String {
    let limit = match quota_type {
        ClientQuotaType::Produce | ClientQuotaType::Fetch => format::byte_rate(limit),
        ClientQuotaType::Request => format!("{limit}% of a thread"),
        ClientQuotaType::ControllerMutation => format!("{limit} partitions per second"),
    };
    let owners = match (user, client_id) {
        (_, EntityMatch::Absent) => "all clients of its user together",
        (EntityMatch::Absent, _) => "all clients with its client id together",
        _ => "its user and client id",
    };
    format!("The quota is {limit} on each broker, for {owners}.")
}

/// Returns the command that doubles the quota. It names the client instead of a default entity, so that other
/// clients keep their quotas.
fn command(client: &ClientKey, quota_type: ClientQuotaType, quota: ClientQuota) -> String {
    let entity = [("user", quota.user, &client.user), ("client", quota.client_id, &client.client_id)];
    let mut command = "ottla quota set".to_owned();
    for (option, _, name) in
        entity.into_iter().filter(|(_, entity_match, _)| *entity_match != EntityMatch::Absent)
    {
        command += &match shell_word(name) {
            Some(word) => format!(" --{option} {word}"),
            None if name.is_empty() => format!(" --default-{option}"),
            None => format!(" --{option} NAME"),
        };
    }

    let option = match quota_type {
        ClientQuotaType::Produce => "produce",
        ClientQuotaType::Fetch => "fetch",
        ClientQuotaType::Request => "request-percentage",
        ClientQuotaType::ControllerMutation => "mutations",
    };
    format!("{command} --{option} {}", 2.0 * quota.limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_client_only_if_that_is_safe_to_paste() {
        let quota = ClientQuota { limit: 1024.0, user: EntityMatch::Named, client_id: EntityMatch::Default };
        for (client_id, option) in [
            ("app-1", "--client app-1"),
            ("my app", "--client 'my app'"),
            ("", "--default-client"),
            ("'; rm -r ~ #", "--client NAME"),
            ("`id`", "--client NAME"),
        ] {
            let key = ClientKey { client_id: client_id.into(), user: "alice".into(), host: [0; 4].into() };
            let expected = format!("ottla quota set --user alice {option} --fetch 2048");
            assert_eq!(command(&key, ClientQuotaType::Fetch, quota), expected);
        }
    }
}
