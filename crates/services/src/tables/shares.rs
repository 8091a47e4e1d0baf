//! The division of a broker's memory for tables: first among their users, and then among each user's tables.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Minimum memory of a table in bytes.
pub(super) const MEMORY_MIN: usize = 4 << 20;
/// Number of tasks that are ending, at which no other starts.
pub(super) const ENDING_COUNT_MAX: usize = 16;

/// A table that needs memory.
pub(super) struct Claim {
    /// The user who has started it, or `None` without an authorizer.
    pub user: Option<Arc<str>>,
    /// `true` if it has memory now. It keeps that against new tables of its user.
    pub is_running: bool,
}

/// Returns the bytes of each table, or `None` for one that must wait. Their sum is at most `budget`.
pub(super) fn divide(budget: usize, claims: &[Claim]) -> Vec<Option<usize>> {
    // Running tables come first. Both sorts are stable, so they also win among tables of the same rank.
    let mut order: Vec<_> = (0..claims.len()).collect();
    order.sort_by_key(|index| !claims[*index].is_running);

    // A table's rank is its position among those of its user. Each user's first table is admitted before any
    // user's second.
    let mut counts = BTreeMap::<_, usize>::new();
    let mut ranks = vec![0; claims.len()];
    for &index in &order {
        let count = counts.entry(&claims[index].user).or_default();
        ranks[index] = *count;
        *count += 1;
    }
    order.sort_by_key(|index| ranks[*index]);
    order.truncate(budget / MEMORY_MIN);

    let mut admitted_counts = BTreeMap::<_, usize>::new();
    for &index in &order {
        *admitted_counts.entry(&claims[index].user).or_default() += 1;
    }

    // Each admitted table gets the minimum. The rest is divided evenly among the users, and each user's part
    // among its tables.
    let spare = budget - order.len() * MEMORY_MIN;
    let mut shares = vec![None; claims.len()];
    for index in order {
        shares[index] =
            Some(MEMORY_MIN + spare / admitted_counts.len() / admitted_counts[&claims[index].user]);
    }

    debug_assert!(shares.iter().flatten().sum::<usize>() <= budget);
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a table of that user, in uppercase if it is running. Sizes are in MiB, and 0 is none.
    fn check(budget: usize, tables: &str, expected: &[usize]) {
        let claim = |letter: char| Claim {
            user: Some(letter.to_ascii_lowercase().to_string().into()),
            is_running: letter.is_uppercase(),
        };
        let shares = divide(budget << 20, &tables.chars().map(claim).collect::<Vec<_>>());
        assert_eq!(shares.into_iter().map(|share| share.unwrap_or(0) >> 20).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn user_with_many_tables_leaves_room_for_another() {
        check(28, "aab", &[8, 8, 12]);
        check(12, "AAAb", &[4, 4, 0, 4]);
    }

    #[test]
    fn running_table_keeps_its_memory_against_a_new_one_of_its_user() {
        check(8, "aAA", &[0, 4, 4]);
    }
}
