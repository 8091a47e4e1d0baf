//! The sorted index of ACLs.
//!
//! ```text
//! resource type, user, host │ permission, operation │ name, pattern type │ id
//! └──────── Grantee ────────┘                       └───── Pattern ──────┘
//! └───────────────────── Section ───────────────────┘
//! ```
//!
//! A request concerns a few sections, and within a section any matching pattern decides. Every ACL has a
//! second entry in a section without a user, which shows whether a resource has ACLs at all.

use std::cmp::Ordering;
use std::sync::Arc;

use equivalent::{Comparable, Equivalent};
use imbl::OrdSet;
use ottla_protocol::types::Uuid;

use super::host::Host;
use super::{Requester, ResourceType};
use crate::image::StandardAcl;

/// The code of the operation ALL.
pub(super) const ALL_OPERATIONS: i8 = 2;
/// The code of the permission type DENY.
pub(crate) const DENY: i8 = 2;
/// The code of the permission type ALLOW.
pub(super) const ALLOW: i8 = 3;
/// The code of the pattern type PREFIXED.
pub(super) const PREFIXED: i8 = 4;

const USER_PREFIX: &str = "User:";
const ID_MAX: Uuid = Uuid([u8::MAX; 16]);

#[cfg(test)]
thread_local! {
    /// Number of index entries that this thread's lookups have read.
    pub(super) static VISITED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// A user, or `*`, at a host, for one resource type.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Grantee<'a> {
    resource_type: i8,
    user: Option<&'a str>,
    host: Host,
}

impl<'a> Grantee<'a> {
    pub fn denials(self, operation: i8) -> Section<'a> {
        Section { grantee: self, permission: DENY, operation }
    }

    pub fn grants(self, operation: i8) -> Section<'a> {
        Section { grantee: self, permission: ALLOW, operation }
    }
}

/// The ACLs that differ only in their pattern.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Section<'a> {
    grantee: Grantee<'a>,
    permission: i8,
    operation: i8,
}

impl Section<'_> {
    /// Returns the section that has every ACL of a resource type.
    pub fn every_acl(resource_type: i8) -> Self {
        Self { grantee: Grantee { resource_type, user: None, host: Host::ANY }, permission: 0, operation: 0 }
    }
}

/// A resource name or a name prefix. The literal `*` is stored as the empty prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern<'a> {
    name: &'a [u8],
    is_literal: bool,
}

impl<'a> Pattern<'a> {
    pub fn literal(name: &'a str) -> Self {
        Self { name: name.as_bytes(), is_literal: true }
    }

    fn prefix(name: &'a [u8]) -> Self {
        Self { name, is_literal: false }
    }

    fn of(acl: &'a StandardAcl) -> Self {
        match (acl.pattern_type, acl.resource_name.as_str()) {
            (PREFIXED, name) => Self::prefix(name.as_bytes()),
            (_, "*") => Self::prefix(b""),
            (_, name) => Self::literal(name),
        }
    }
}

/// A persistent index, whose unchanged parts are shared between images.
#[derive(Clone, Default)]
pub(crate) struct AclIndex {
    entries: OrdSet<Entry>,
}

impl AclIndex {
    pub fn insert(&mut self, id: Uuid, acl: &Arc<StandardAcl>) {
        self.entries.extend(Entry::all_of(id, acl));
    }

    pub fn remove(&mut self, id: Uuid, acl: &Arc<StandardAcl>) {
        for entry in Entry::all_of(id, acl) {
            self.entries.remove(&entry);
        }
    }

    /// Returns the grantees that match the requester and have ACLs.
    pub(super) fn grantees<'a>(
        &'a self,
        resource_type: ResourceType,
        requester: Requester<'a>,
    ) -> impl Iterator<Item = Grantee<'a>> {
        [requester.user, "*"].into_iter().flat_map(move |user| {
            let at = move |host| Grantee { resource_type: resource_type as i8, user: Some(user), host };

            // The candidates are all blocks that contain the address, in ascending order: 34 for IPv4. `next`
            // is the user's first host at or after the last candidate that was looked up, so the candidates
            // below `next` have no ACLs and need no lookup.
            let mut next = Host::ANY;
            let candidates = Host::containing(requester.address).map_while(move |host| {
                if host >= next {
                    let start = Section { grantee: at(host), permission: i8::MIN, operation: i8::MIN };
                    let found = self.at_or_after(Key::first(start, Pattern::prefix(b"")))?.key();
                    let grantee = found.section.grantee;
                    if grantee != at(grantee.host) {
                        // The entry is of another user or resource type, so this user has no further hosts.
                        return None;
                    }
                    next = grantee.host;
                }
                Some((host == next).then(|| at(host)))
            });
            candidates.flatten()
        })
    }

    /// Returns an ACL of `section` whose pattern includes all of `wanted`.
    ///
    /// Every such pattern sorts at or before `wanted`. If the nearest pattern does not match, a matching one
    /// can only be a prefix of the part that both names share, so the search continues from there. For
    /// example, if the nearest pattern to `orders` is `oracle`, the search continues at the prefix `or`.
    pub(super) fn find(&self, section: Section<'_>, wanted: Pattern<'_>) -> Option<&StandardAcl> {
        let mut bound = wanted;
        loop {
            let entry = self.at_or_before(Key::last(section, bound))?;
            let key = entry.key();
            if key.section != section {
                return None;
            }

            let found = key.pattern;
            let shared = found.name.iter().zip(bound.name).take_while(|(a, b)| a == b).count();
            if found == wanted || (!found.is_literal && shared == found.name.len()) {
                return Some(&entry.acl);
            }
            bound = Pattern::prefix(&bound.name[..shared]);
        }
    }

    /// Returns an ACL of `section` whose pattern no ACL of the sections `covers` includes.
    pub(super) fn find_uncovered(
        &self,
        section: Section<'_>,
        covers: &[Section<'_>],
    ) -> Option<&StandardAcl> {
        let mut start = Vec::new();
        loop {
            let entry = self.at_or_after(Key::first(section, Pattern::prefix(&start)))?;
            let key = entry.key();
            if key.section != section {
                return None;
            }

            let found = key.pattern;
            let Some(cover) = covers.iter().find_map(|cover| self.find(*cover, found)) else {
                return Some(&entry.acl);
            };

            // Continue after the names that the cover includes. No UTF-8 text contains the byte 0xff.
            let cover = Pattern::of(cover);
            start = [cover.name, &[if cover.is_literal { 0 } else { 0xff }]].concat();
        }
    }

    fn at_or_before(&self, key: Key<'_>) -> Option<&Entry> {
        #[cfg(test)]
        VISITED.set(VISITED.get() + 1);
        self.entries.get_prev(&key)
    }

    fn at_or_after(&self, key: Key<'_>) -> Option<&Entry> {
        #[cfg(test)]
        VISITED.set(VISITED.get() + 1);
        self.entries.get_next(&key)
    }
}

/// The sort key of an [`Entry`], which borrows its strings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    section: Section<'a>,
    pattern: Pattern<'a>,
    /// Keeps equal ACLs apart, so that the removal of one leaves the other.
    id: Uuid,
}

impl<'a> Key<'a> {
    fn first(section: Section<'a>, pattern: Pattern<'a>) -> Self {
        Self { section, pattern, id: Uuid::ZERO }
    }

    fn last(section: Section<'a>, pattern: Pattern<'a>) -> Self {
        Self { section, pattern, id: ID_MAX }
    }
}

#[derive(Clone)]
struct Entry {
    id: Uuid,
    acl: Arc<StandardAcl>,
    /// The parsed host, or `None` for the entry in [`Section::every_acl`].
    host: Option<Host>,
}

impl Entry {
    /// Returns the entries of an ACL. One that no requester can match still covers its resources.
    fn all_of(id: Uuid, acl: &Arc<StandardAcl>) -> impl Iterator<Item = Self> {
        let host = if acl.principal.starts_with(USER_PREFIX) { Host::parse(&acl.host) } else { None };
        std::iter::once(None).chain(host.map(Some)).map(move |host| Self { id, acl: Arc::clone(acl), host })
    }

    fn key(&self) -> Key<'_> {
        let StandardAcl { resource_type, permission_type: permission, operation, .. } = *self.acl;
        let section = self.host.map_or(Section::every_acl(resource_type), |host| {
            let user = self.acl.principal.get(USER_PREFIX.len()..);
            Section { grantee: Grantee { resource_type, user, host }, permission, operation }
        });
        Key { section, pattern: Pattern::of(&self.acl), id: self.id }
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Equivalent<Entry> for Key<'_> {
    fn equivalent(&self, entry: &Entry) -> bool {
        *self == entry.key()
    }
}

impl Comparable<Entry> for Key<'_> {
    fn compare(&self, entry: &Entry) -> Ordering {
        self.cmp(&entry.key())
    }
}
