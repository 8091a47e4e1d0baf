//! Values in the form in which Java prints them.

use ottla_client::Error;
use ottla_protocol::error::ErrorCode;

/// Returns the message of the exception that Kafka's client throws for `error`.
pub fn message(error: &anyhow::Error) -> String {
    match error.downcast_ref() {
        Some(Error::Api { error, .. }) => error
            .message
            .clone()
            .filter(|message| !message.is_empty())
            .unwrap_or_else(|| error.code.message().to_owned()),
        _ => format!("{error:#}"),
    }
}

/// Returns the class and the message of that exception.
pub fn exception(error: Error) -> String {
    let class = match error.code() {
        Some(ErrorCode::NON_EMPTY_GROUP) => "GroupNotEmpty".to_owned(),
        Some(code) => code.name().trim_end_matches("_FAILED").split('_').map(capitalized).collect(),
        None => "Timeout".to_owned(),
    };
    format!("org.apache.kafka.common.errors.{class}Exception: {}", message(&error.into()))
}

/// Returns `word` with only its first letter in upper case.
pub fn capitalized(word: &str) -> String {
    let (first, rest) = word.split_at_checked(1).unwrap_or((word, ""));
    first.to_uppercase() + &rest.to_lowercase()
}

/// Formats a floating-point number. Source: `Double.toString`.
pub fn decimal<T: Copy + Into<f64> + std::fmt::Debug + std::fmt::UpperExp>(number: T) -> String {
    // Java uses an exponent outside this range, and always writes a fraction, as in `1.0E7`.
    let size = number.into().abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) || size.is_nan() {
        return format!("{number:?}");
    }

    let text = format!("{number:E}").replace("inf", "Infinity");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

/// Returns the bucket of `key` in a `HashMap` with `count` entries, which is the position in its output.
pub fn bucket(key: &str, count: usize) -> usize {
    // This is `String.hashCode`. The table's size is a power of two, at least 16, and at most 3/4 of it is
    // used.
    let hash = key.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    (hash ^ hash >> 16) as usize % (count * 4).div_ceil(3).next_power_of_two().max(16)
}

#[cfg(test)]
mod tests {
    #[test]
    fn decimals_are_formatted_as_in_java() {
        let texts = [0.0, 5.5, 1e6, 2e7, -1.25e-4, f64::NEG_INFINITY].map(super::decimal);
        assert_eq!(texts, ["0.0", "5.5", "1000000.0", "2.0E7", "-1.25E-4", "-Infinity"]);
    }
}
