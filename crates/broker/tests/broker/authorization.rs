//! Authorization as a client sees it, on a node with real shards and a real control plane.
//!
//! The test in this file follows the route table: it sends every API on every kind of listener that serves
//! it, in its lowest and highest version, with and without each right that [`cases`] lists.

mod audit;
mod cases;
mod impersonation;
mod isolation;
mod scenarios;
mod secrets;
mod secured;
mod stored_state;
mod usage;

use cases::{Case, Need, cases};
use ottla_broker::is_served;
use ottla_broker::testkit::wire;
use ottla_metadata::authorizer::ResourceType;
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::{self, FRAME_LENGTH_SIZE};
use ottla_protocol::messages::response::ResponseKind;
use ottla_protocol::wire::{Reader, Writer};
use secrets::{CONSUMERS, GROUP, SHARE, STREAMS, TOKEN_OWNER, TOPIC, TXN};
use secured::{BROKER, Right, Secured, error_codes};

const DENIALS: [ErrorCode; 5] = [
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
];

#[test]
fn every_api_needs_exactly_its_rights_on_one_shard() {
    check_route_table(1);
}

#[test]
fn every_api_needs_exactly_its_rights_on_three_shards() {
    check_route_table(3);
}

fn check_route_table(shard_count: u16) {
    let mut cluster = Secured::with_secrets(shard_count);
    let mut failures = Vec::new();
    for listener in [Listener::Broker, Listener::Controller] {
        for api in ApiKey::ALL.iter().copied().filter(|api| is_served(*api, listener)) {
            let mut versions = vec![api.min_version(), api.max_version()];
            versions.dedup();
            for version in versions {
                let count = cases(&cluster, api, version, listener).len();
                assert!(count > 0, "{api} has no case for version {version} on a {listener:?} listener");
                for index in 0..count {
                    let case = cases(&cluster, api, version, listener).remove(index);
                    let mut check =
                        Check { cluster: &mut cluster, case, version, listener, problems: Vec::new() };
                    let has_changed = check.run();
                    let name = format!("{api} v{version} on {listener:?}, case {index}");
                    failures.extend(check.problems.iter().map(|problem| format!("{name}: {problem}")));
                    if has_changed {
                        cluster = Secured::with_secrets(shard_count);
                    }
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The check of one case.
struct Check<'a> {
    cluster: &'a mut Secured,
    case: Case,
    version: i16,
    listener: Listener,
    problems: Vec<String>,
}

/// A request and its response.
struct Exchange {
    /// The authorization errors in the response, without duplicates.
    denials: Vec<ErrorCode>,
    /// The protected resources whose name, id or records are in the response, but not in the request.
    revealed: Vec<&'static str>,
    text: String,
}

impl Check<'_> {
    /// Sends the request without any right, without each single right, and with all of them. Returns `true`
    /// if the state of the cluster has changed.
    fn run(&mut self) -> bool {
        let needs = self.case.needs.clone();
        let rights: Vec<Right> = needs.iter().map(|need| need.right).collect();
        let mut denied: Vec<(Need, Vec<Right>)> =
            Vec::from_iter(needs.first().map(|first| (*first, Vec::new())));
        for need in needs.iter().filter(|_| needs.len() > 1) {
            denied.push((*need, rights.iter().copied().filter(|right| *right != need.right).collect()));
        }
        let users: Vec<String> = denied.iter().map(|(_, held)| self.cluster.user_with(held)).collect();
        let allowed_user = self.cluster.user_with(&rights);
        let before = self.cluster.state();
        for ((missing, held), user) in denied.iter().zip(&users) {
            let Exchange { denials, revealed, text } = self.send(user);
            if denials != Vec::from_iter(missing.error) {
                self.problems.push(format!("without {missing:?}, the response is {text}"));
            }
            for name in revealed.iter().filter(|name| held.iter().all(|right| right.2 != **name)) {
                self.problems.push(format!("without {missing:?}, {name} is revealed by {text}"));
            }
            if self.cluster.state() != before {
                self.problems.push(format!("without {missing:?}, the state has changed"));
            }
        }
        let Exchange { denials, revealed, text } = self.send(&allowed_user);
        let is_shown = |Need { right, error }: &Need| match right.1 {
            _ if error.is_some() => true,
            ResourceType::Cluster => !revealed.is_empty(),
            _ => revealed.contains(&right.2),
        };
        if !denials.is_empty() || !needs.iter().all(is_shown) {
            self.problems.push(format!("with all rights, the response is {text}"));
        }
        self.cluster.state() != before
    }

    fn send(&mut self, user: &str) -> Exchange {
        let api = self.case.request.api_key();
        let version = self.version;
        let mut body = Writer::new();
        self.case.request.encode(&mut body, version);
        let request = wire::request_frame("test", api, version, &body.into_vec());
        let topic_id = self.cluster.id(TOPIC).0;
        self.cluster.connect(if self.listener == Listener::Broker { BROKER } else { "CONTROLLER" }, user);
        let Some(frame) = self.cluster.exchange(&request) else {
            self.problems.push(format!("the connection of {user} is closed"));
            return Exchange { denials: Vec::new(), revealed: Vec::new(), text: "missing".to_owned() };
        };
        let mut reader = Reader::new(&frame[FRAME_LENGTH_SIZE..]).trusted();
        frame::decode_response_head(&mut reader, api, version).unwrap();
        let response = ResponseKind::decode(api, &mut reader, version).unwrap();
        let codes = error_codes(&response);
        let has = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        let names = [TOPIC, GROUP, CONSUMERS, SHARE, STREAMS, TXN].map(|name| (name, name.as_bytes()));
        let secrets = names.into_iter().chain([
            (TOPIC, &topic_id[..]),
            (TOPIC, b"secret-value"),
            (TOKEN_OWNER, b"secret-owner"),
        ]);
        let revealed = secrets.filter(|(_, secret)| has(&frame, secret) && !has(&request, secret));
        Exchange {
            denials: DENIALS.into_iter().filter(|error| codes.contains(&error.0)).collect(),
            revealed: revealed.map(|(name, _)| name).collect(),
            text: format!("{response:?}").chars().take(600).collect(),
        }
    }
}
