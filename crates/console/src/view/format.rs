//! Numbers as text, and times as HTML. A value that is unknown becomes a dash.

use jiff::Timestamp;
use maud::{Markup, html};
pub use ottla_reports::format::*;

/// Formats a Unix time in milliseconds, in UTC. The script converts it to the browser's time zone.
#[must_use]
pub fn time(at: i64) -> Markup {
    time_element(at, "seconds", |time| time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

/// Formats a Unix time like [`time`], but with milliseconds.
#[must_use]
pub fn precise_time(at: i64) -> Markup {
    time_element(at, "milliseconds", |time| time.strftime("%Y-%m-%d %H:%M:%S%.3f UTC").to_string())
}

/// Formats a Unix time in milliseconds by its age: `5 min ago`. The tooltip has the time.
#[must_use]
pub fn ago(at: i64) -> Markup {
    time_element(at, "age", |_| match now().saturating_sub(at) / 1000 {
        ..1 => "just now".into(),
        seconds @ 1..60 => format!("{seconds} s ago"),
        seconds => format!("{} ago", duration((seconds / 60 * 60) as f64)),
    })
}

/// Formats a sum over all brokers. If `is_partial`, a share is missing: it is a lower bound, or unknown if 0.
#[must_use]
pub fn sum<T: Default + PartialEq>(value: T, is_partial: bool, format: impl FnOnce(T) -> String) -> String {
    if !is_partial {
        format(value)
    } else if value == T::default() {
        UNKNOWN.into()
    } else {
        format!("≥ {}", format(value))
    }
}

fn time_element(at: i64, style: &str, text: impl FnOnce(Timestamp) -> String) -> Markup {
    match Timestamp::from_millisecond(at) {
        Ok(time) if at >= 0 => {
            html! { time datetime=(time) title=(time) data-style=(style) { (text(time)) } }
        }
        _ => html! { (UNKNOWN) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_time_becomes_a_dash() {
        for at in [-1, i64::MIN, i64::MAX] {
            assert_eq!([time(at).0, ago(at).0], [UNKNOWN; 2]);
        }
    }
}
