//! Tests of the regular expression engine.

use super::*;

/// The strings that each line of `re2j.txt` was matched against.
const TEXTS: [&str; 28] = [
    "", "a", "A", "ab", "aa", "aaa", "b", "a-b", "-", "1", "a1", "_", "a.b", "]", "[", "{", "a{2", "é", "É",
    "k", "\n", "a\nb", " ", "s", "K", "\\", "^", ":",
];

fn matches(expression: &str, text: &str) -> bool {
    Pattern::new(expression).unwrap().matcher(JOB_STEPS_MAX).matches(text).unwrap()
}

/// Each line has the result of RE2/J 1.8, a tab and an expression. The result is `error`, or one bit for each
/// of [`TEXTS`] in hexadecimal, most significant bit first.
#[test]
fn results_match_re2j() {
    let mut differences = Vec::new();
    for line in include_str!("re2j.txt").lines() {
        let (expected, expression) = line.split_once('\t').unwrap();
        let actual = Pattern::new(expression).map_or("error".to_owned(), |pattern| {
            let mut matcher = pattern.matcher(JOB_STEPS_MAX);
            let bits =
                TEXTS.iter().fold(0, |bits, text| bits << 1 | u32::from(matcher.matches(text).unwrap()));
            format!("{bits:07x}")
        });
        if actual != expected {
            differences.push(format!("{expression}: {actual}, expected {expected}"));
        }
    }
    assert_eq!(differences, [""; 0]);
}

#[test]
fn long_repetitions_and_alternations_compile() {
    assert!(matches(r"\w{1,249}", &"a".repeat(249)));
    assert!(!matches(r"\w{1,249}", &"a".repeat(250)));
    let services: Vec<String> = (0..2_000).map(|index| format!(r"svc{index}\.\w+")).collect();
    assert!(matches(&services.join("|"), "svc1999.orders"));
    assert!(matches(&format!("(?i){}", r"[\s\S]".repeat(5_000)), &"a".repeat(5_000)));
    assert!(matches(&format!("{}a{}", "(".repeat(16_000), ")".repeat(16_000)), "a"));
}

#[test]
fn compilation_has_work_limit() {
    let nested = format!("{}a{{1000}}{}", "(".repeat(10_000), ")".repeat(10_000));
    for expression in ["((a{100}){100}){100}", &"(a{1000}){0}".repeat(2_000), &nested] {
        assert_eq!(Pattern::new(expression).unwrap_err(), "expression is too large");
    }
}

#[test]
fn matching_has_work_limit_and_cached_transitions_are_free() {
    let pattern = Pattern::new("(.*){1000}x").unwrap();
    let mut matcher = pattern.matcher(100_000);
    (0..1_000).for_each(|_| assert_eq!(matcher.matches("aaaa"), Ok(false)));
    assert_eq!(matcher.matches("the quick brown fox jumps over a lazy dog"), Err(TooManySteps));
}

#[test]
fn results_stay_correct_when_cache_overflows() {
    let pattern = Pattern::new("[01]*1[01]{15}").unwrap();
    let mut matcher = pattern.matcher(usize::MAX);
    for number in (0..1_u32 << 16).step_by(3) {
        assert_eq!(matcher.matches(&format!("{number:016b}")), Ok(number >= 1 << 15));
    }
    assert!(matcher.generation > matcher.transitions.len(), "the cache was cleared");
}
