//! Standard base64 with padding (RFC 4648), for binary values in JSON and in command-line arguments.

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};

/// Like Java's decoder, this engine ignores the unused bits of the last symbol.
const ENGINE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// Decodes `text`, or returns `None` if it is not padded base64.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    ENGINE.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_rfc_4648_vectors() {
        let vectors = [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
            ("fooba", "Zm9vYmE="),
            ("foobar", "Zm9vYmFy"),
        ];
        for (bytes, text) in vectors {
            assert_eq!(ENGINE.encode(bytes), text);
            assert_eq!(decode(text).as_deref(), Some(bytes.as_bytes()));
        }
    }

    #[test]
    fn all_bytes_round_trip_and_invalid_text_is_rejected() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(decode(&ENGINE.encode(&bytes)), Some(bytes));
        assert_eq!(decode("Zh==").as_deref(), Some(&b"f"[..]), "unused bits are ignored");
        for text in ["Zg=", "Z===", "Zg==Zg==", "Z!==", "Zg"] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
