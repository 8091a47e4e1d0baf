//! The classification of the errors of the crate `object_store`, and the removal of secrets from them.
//!
//! The crate exposes the HTTP status and the provider's error code only in its messages.

use object_store::Error;
use ottla_storage::remote::{RemoteError, RemoteErrorKind};

/// Maximum number of characters of a reason. A proxy may respond with a whole web page.
const REASON_LENGTH_MAX: usize = 600;
const STATUS: &str = "status code: ";

/// Converts the error of a call for the object `key`. `Denied` stands for a mistake in the configuration,
/// which a retry does not cure, and `Unavailable` for an outage.
pub(super) fn convert(key: &str, error: &Error) -> RemoteError {
    let text = full_text(error);
    let has_any = |parts: &[&str]| parts.iter().any(|part| text.contains(part));

    // The first matching rule applies. A missing bucket also has the status 404, but must not look like a
    // missing object.
    let kind = match (error, status(&text)) {
        _ if has_any(&["<Code>NoSuchBucket<", "<Code>ContainerNotFound<"]) => RemoteErrorKind::Denied,
        (Error::NotFound { .. }, _) => RemoteErrorKind::Missing,
        (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, _) => RemoteErrorKind::Denied,

        // S3 reports this timeout with the status 400, which the next rule would count as a denial.
        _ if has_any(&["<Code>RequestTimeout<"]) => RemoteErrorKind::Unavailable,
        // The region is wrong, a token is invalid, or the service that issues tokens has rejected the node.
        (_, Some(400 | 401 | 403 | 404)) => RemoteErrorKind::Denied,
        _ if has_any(&["redirect without LOCATION", "Invalid URI", "(code: AccessDenied)"]) => {
            RemoteErrorKind::Denied
        }
        _ if has_any(&["Permission denied", "Read-only file system"]) => RemoteErrorKind::Denied,
        _ => RemoteErrorKind::Unavailable,
    };

    RemoteError::new(kind, key, without_body(&text).chars().take(REASON_LENGTH_MAX).collect::<String>())
}

/// Returns `Ok` if the object does not exist, but its bucket does.
pub(super) fn ignore_missing(error: Error) -> Result<(), Error> {
    if convert("", &error).kind == RemoteErrorKind::Missing { Ok(()) } else { Err(error) }
}

/// Returns `true` if a range begins at or after the end of its object.
pub(super) fn is_beyond_end(error: &Error) -> bool {
    let text = full_text(error);
    status(&text) == Some(416) || text.contains("Wanted range starting at")
}

/// Returns `true` if the store lacks a feature.
pub(super) fn is_not_implemented(error: &Error) -> bool {
    matches!(error, Error::NotImplemented { .. }) || status(&full_text(error)) == Some(501)
}

/// Returns the HTTP status in the message of an error.
pub(super) fn status(text: &str) -> Option<u16> {
    text.split_once(STATUS)?.1.get(..3)?.parse().ok()
}

/// Returns the message of `error`, and those of its causes that it does not include.
fn full_text(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string);

    let mut text = error.to_string();
    for cause in causes {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Reduces an XML response to its code and message. The rest may repeat the request, with its session token.
fn without_body(text: &str) -> String {
    let Some(start) = ["<?xml", "<Error"].iter().filter_map(|tag| text.find(tag)).min() else {
        return text.replace('\n', " ");
    };

    let element = |tag: &str| text[start..].split_once(tag)?.1.split(['<', '\n']).next();
    let parts = [
        Some(text[..start].trim_end_matches([' ', ':', '\u{feff}'])),
        element("<Code>"),
        element("<Message>"),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_classified_and_reduced_to_its_code_and_message() {
        for (status, code, kind) in [
            ("400 Bad Request", "ExpiredToken", RemoteErrorKind::Denied),
            ("400 Bad Request", "RequestTimeout", RemoteErrorKind::Unavailable),
            ("404 Not Found", "ContainerNotFound", RemoteErrorKind::Denied),
            ("503 Service Unavailable", "SlowDown", RemoteErrorKind::Unavailable),
        ] {
            let body =
                format!("<?xml?>\n<Error><Code>{code}</Code><Message>m</Message><Token-0>hunter2</Token-0>");
            let error = Error::Generic { store: "S3", source: format!("{STATUS}{status}: {body}").into() };
            let reason = format!("Generic S3 error: {STATUS}{status}: {code}: m");
            assert_eq!(convert("k", &error), RemoteError::new(kind, "k", reason));
        }
    }
}
