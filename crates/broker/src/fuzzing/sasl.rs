//! Fuzz target for SASL logins: a sequence of frames, each after its size as a `u16`, on one connection.
//!
//! The invariants: nothing panics, and no request is served as a user that the listener does not have.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::fuzzing::{Random, Target};
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::random::SecretRandom;
use ottla_protocol::scram::ScramMechanism;

use crate::security::sasl::LoginContext;
use crate::security::sasl::session::{Action, SharedSession};
use crate::testkit::sasl::{self, authenticate, bearer, handshake};
use crate::testkit::{START, metadata, wire};

pub(super) const TARGET: Target =
    Target { name: "sasl", run, seed, memory_max: |size| (1 << 20) + 64 * size as u64 };

const SCRAM_FIRST: &str = "n,a=a=2Cb,n=a=2Cb,r=nonce,tokenauth=false";

static IMAGE: LazyLock<Arc<MetadataImage>> = LazyLock::new(|| {
    metadata::replay(&MetadataImage::default(), &[sasl::scram_user(ScramMechanism::Sha256, "a,b", "pencil")])
        .0
});

/// The final SCRAM message that is valid after [`SCRAM_FIRST`]. The server's nonce comes from a fixed seed.
static SCRAM_FINAL: LazyLock<String> = LazyLock::new(|| {
    let frames = [wire::encode("fuzz", 0, &handshake("SCRAM-SHA-256")), SCRAM_FIRST.into()];
    let Some(Action::Respond(response)) = exchange(frames.iter().map(Vec::as_slice)) else {
        panic!("the first message is valid");
    };
    let challenge = String::from_utf8_lossy(&response.bytes[4..]);
    sasl::scram_final(ScramMechanism::Sha256, "pencil", SCRAM_FIRST, &challenge, "").0
});

/// Returns `true` if the last frame was served.
fn run(mut input: &[u8]) -> bool {
    let frames = std::iter::from_fn(|| {
        let (size, rest) = input.split_first_chunk()?;
        let frame;
        (frame, input) = rest.split_at(usize::from(u16::from_be_bytes(*size)).min(rest.len()));
        Some(frame)
    });
    matches!(exchange(frames), Some(Action::Serve(_)))
}

/// Returns the action for the last frame.
fn exchange<'a>(frames: impl Iterator<Item = &'a [u8]>) -> Option<Action> {
    let session = SharedSession::new(sasl::listener(Some(Duration::from_secs(60))));
    let mut session = session.lock();
    let secrets = &mut SecretRandom::new([0; 32]);
    let scram = &IMAGE.scram;
    let tokens = &IMAGE.delegation_tokens;
    let mut cx = LoginContext { scram, tokens, token_secret: None, secrets, now: START };

    let mut last = None;
    let mut has_failed = false;
    let mut has_bearer_token = false;
    for frame in frames {
        let mut action = session.receive(frame, &mut cx);
        if let Action::Verify(verification) = action {
            has_bearer_token = true;
            action = session.on_verified(verification.run(), START);
        }

        if let Action::Serve(principal) = &action {
            assert!(!has_failed, "a request was served after a failure");
            assert!(has_bearer_token || ["alice", "bob", "a,b"].contains(&principal.name()));
        }

        has_failed |= matches!(action, Action::Fail { .. } | Action::RejectRequest | Action::Expired);
        last = Some(action);
    }
    last
}

/// Generates one or two successful logins, each followed by a request.
fn seed(random: &mut Random) -> Vec<u8> {
    let (mechanism, tokens) = match random.below(3) {
        0 => ("PLAIN", vec!["alice\0alice\0alice-secret".to_owned()]),
        1 => ("SCRAM-SHA-256", vec![SCRAM_FIRST.to_owned(), SCRAM_FINAL.clone()]),
        _ => ("OAUTHBEARER", vec![bearer("carol.9000000000000")]),
    };

    let mut frames = Vec::new();
    for _ in 0..=random.below(2) {
        // After version 0 of the handshake, tokens are sent raw, and not in SaslAuthenticate requests.
        let is_raw = random.one_in(2);
        frames.push(wire::encode("fuzz", i16::from(!is_raw), &handshake(mechanism)));
        for token in &tokens {
            if is_raw {
                frames.push(token.clone().into_bytes());
            } else {
                frames.push(wire::encode("fuzz", random.below(3) as i16, &authenticate(token)));
            }
        }
        frames.push(wire::encode("fuzz", 12, &MetadataRequest::default()));
    }

    frames.into_iter().flat_map(|frame| (frame.len() as u16).to_be_bytes().into_iter().chain(frame)).collect()
}
