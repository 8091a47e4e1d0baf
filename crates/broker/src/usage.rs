//! The counting of usage: who writes and reads each topic, and which other operations each client is allowed.
//!
//! ```text
//! request ─► UsageAccount of its connection ─► UsageCollector of the broker ─► the monitor's rows
//!                   └─ without room: counts that the principal's connections share ─┘
//! ```
//!
//! A request carries its connection's account to the shard that appends its batches. So counting a batch
//! takes one lock that other connections do not use, and one lookup of a topic id. The monitor empties the
//! accounts at each sample and adds the times, which takes no work of a shard.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::usage::{NODE_PRINCIPAL, OTHER_USERS};
use ottla_metadata::image::TopicsImage;
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::types::TopicId;

use crate::request::connection::ClientSoftware;

/// Estimated bytes of an account that has counts, without its entries.
const ACCOUNT_SIZE: usize = 2048;
/// Estimated bytes of an entry of [`UsageCounts`], without its name.
const ENTRY_SIZE: usize = 128;

/// The client that has caused some usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sender {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The pattern of the client id.
    pub client: String,
    /// The client's address, or `None` if the sender is no single host.
    pub address: Option<IpAddr>,
    /// The client's library.
    pub software: ClientSoftware,
}

/// The direction of records, as the broker sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// From a producer.
    In,
    /// To a consumer.
    Out,
}

/// Records of one topic in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The id of the topic. Its name is looked up once for each collection.
    pub topic_id: TopicId,
    /// Whether the records were produced or consumed.
    pub direction: Direction,
    /// Bytes of the batches. It is 0 for a rejected batch, and for a fetch that has found no records.
    pub size: u64,
}

impl Transfer {
    /// Returns the key in [`UsageCounts`]. An integer compares faster than the bytes of an id.
    fn key(self) -> (u128, Direction) {
        (u128::from_le_bytes(self.topic_id.0.0), self.direction)
    }
}

/// The usage of one sender between two collections.
#[derive(Debug, Default)]
pub struct UsageCounts {
    /// Each sum has its topic's name, because the topic may be deleted before the collection.
    traffic: BTreeMap<(u128, Direction), (Arc<str>, Transfer)>,
    /// The names of the resources on which each operation was allowed.
    pub operations: BTreeMap<(ResourceType, AclOperation), BTreeSet<Box<str>>>,
    /// `true` if there was no room for an operation, or for the name of the principal.
    pub is_incomplete: bool,
}

impl UsageCounts {
    /// Returns the name and the sum of each topic and direction.
    pub fn traffic(&self) -> impl Iterator<Item = &(Arc<str>, Transfer)> {
        self.traffic.values()
    }

    /// Adds `transfer` to its sum. Returns `false` if there is none yet.
    #[inline]
    fn try_add(&mut self, transfer: Transfer) -> bool {
        let Some((_, sum)) = self.traffic.get_mut(&transfer.key()) else { return false };
        sum.size += transfer.size;
        true
    }

    fn insert(&mut self, topic: &Arc<str>, transfer: Transfer) {
        self.traffic.insert(transfer.key(), (Arc::clone(topic), transfer));
    }
}

/// The usage of a broker that the monitor has not collected yet. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct UsageCollector {
    uncollected: Arc<Mutex<Uncollected>>,
    /// Estimated bytes of the counts of all accounts.
    budget: Budget,
}

#[derive(Debug, Default)]
struct Uncollected {
    /// The accounts that have counts, including those of closed connections.
    accounts: Vec<Arc<UsageAccount>>,
    /// The counts of the node itself, and those for which an account had no room.
    shared: BTreeMap<Sender, UsageCounts>,
    /// Estimated bytes of `shared`.
    shared_size: usize,
}

impl UsageCollector {
    /// Removes all counts, and passes them to `receive`. A sender may occur several times.
    pub fn collect(&self, receive: &mut dyn FnMut(&Sender, &UsageCounts)) {
        let uncollected = std::mem::take(&mut *lock(&self.uncollected));

        for account in uncollected.accounts {
            let state = std::mem::take(&mut *lock(&account.state));
            receive(&account.sender, &state.counts);
        }
        for (sender, counts) in &uncollected.shared {
            receive(sender, counts);
        }
    }

    /// Creates the account of a connection. `size_max` limits the bytes of all accounts together.
    pub(crate) fn open_account(&self, sender: Sender, tenant: &Tenant, size_max: usize) -> Arc<UsageAccount> {
        Arc::new(UsageAccount {
            sender,
            budget: self.budget.of(tenant),
            size_max,
            uncollected: Arc::downgrade(&self.uncollected),
            state: Mutex::default(),
        })
    }

    /// Counts records that the node's `service` has written without a connection.
    pub(crate) fn count_service(&self, service: String, topic: &Arc<str>, transfer: Transfer) {
        let sender = Sender { principal: NODE_PRINCIPAL.to_owned(), client: service, ..Sender::default() };
        lock(&self.uncollected).add(sender, topic, transfer);
    }
}

impl Uncollected {
    fn counts_of(&mut self, sender: Sender) -> &mut UsageCounts {
        self.shared.entry(sender).or_insert_with(|| {
            self.shared_size += ACCOUNT_SIZE;
            UsageCounts::default()
        })
    }

    fn add(&mut self, sender: Sender, topic: &Arc<str>, transfer: Transfer) {
        let counts = self.counts_of(sender);
        if !counts.try_add(transfer) {
            counts.insert(topic, transfer);
            self.shared_size += ENTRY_SIZE;
        }
    }

    /// Returns the sender of the counts for which `account` has no room. It keeps the principal while there
    /// is room for that. The last resort has at most two entries for each topic, so it needs no limit.
    fn overflow_sender(&mut self, account: &UsageAccount) -> Sender {
        let client = OTHER_USERS.to_owned();
        if self.shared_size < account.size_max / 4 {
            return Sender { client, software: ClientSoftware::default(), ..account.sender.clone() };
        }

        let anyone = Sender { principal: OTHER_USERS.to_owned(), client, ..Sender::default() };
        self.counts_of(anyone.clone()).is_incomplete = true;
        anyone
    }
}

/// The usage of one connection, for as long as its [`Sender`] stays the same.
#[derive(Debug)]
pub struct UsageAccount {
    pub(crate) sender: Sender,
    budget: Budget,
    size_max: usize,
    /// Weak, because the collector refers to the account. It is never locked before `state`.
    uncollected: Weak<Mutex<Uncollected>>,
    state: Mutex<AccountState>,
}

#[derive(Debug, Default)]
struct AccountState {
    counts: UsageCounts,
    /// The memory of `counts`. It is present exactly if a collection will visit the account.
    reservation: Option<Reservation>,
}

impl UsageAccount {
    /// Counts a write or a read of a topic of `topics`.
    #[inline]
    pub(crate) fn count_transfer(self: &Arc<Self>, topics: &TopicsImage, transfer: Transfer) {
        let mut state = lock(&self.state);
        if !state.counts.try_add(transfer) {
            self.count_first_transfer(&mut state, topics, transfer);
        }
    }

    /// Records that an operation on the resource `name` was allowed.
    pub(crate) fn count_operation(
        self: &Arc<Self>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) {
        let key = (resource_type, operation);
        let mut state = lock(&self.state);
        let is_known = state.counts.operations.get(&key).is_some_and(|names| names.contains(name));
        if is_known || state.counts.is_incomplete {
            return;
        }

        // Without room, the operation is dropped and the counts are marked as incomplete. No collection
        // visits an account without a reservation, so its mark goes to the shared counts.
        if self.try_grow(&mut state, ENTRY_SIZE + name.len()) {
            state.counts.operations.entry(key).or_default().insert(name.into());
        } else if state.reservation.is_some() {
            state.counts.is_incomplete = true;
        } else if let Some(uncollected) = self.uncollected.upgrade() {
            let mut uncollected = lock(&uncollected);
            let sender = uncollected.overflow_sender(self);
            uncollected.counts_of(sender).is_incomplete = true;
        }
    }

    /// Adds the first transfer of a topic and direction since the last collection. Without room in the
    /// account, it goes to the shared counts, so that no bytes are lost.
    #[cold]
    fn count_first_transfer(
        self: &Arc<Self>,
        state: &mut AccountState,
        topics: &TopicsImage,
        transfer: Transfer,
    ) {
        let Some(topic) = topics.by_id(transfer.topic_id) else { return };

        if self.try_grow(state, ENTRY_SIZE) {
            state.counts.insert(&topic.name, transfer);
        } else if let Some(uncollected) = self.uncollected.upgrade() {
            let mut uncollected = lock(&uncollected);
            let sender = uncollected.overflow_sender(self);
            uncollected.add(sender, &topic.name, transfer);
        }
    }

    /// Reserves `size` bytes for a new entry, and lists the account for the next collection. Returns `false`
    /// if the tenant has no room.
    fn try_grow(self: &Arc<Self>, state: &mut AccountState, size: usize) -> bool {
        if let Some(reservation) = &mut state.reservation {
            return reservation.try_resize(reservation.amount() + size, self.size_max);
        }

        let Some(uncollected) = self.uncollected.upgrade() else { return false };
        let Some(reservation) = self.budget.try_reserve(ACCOUNT_SIZE + size, self.size_max) else {
            return false;
        };
        state.reservation = Some(reservation);
        lock(&uncollected).accounts.push(Arc::clone(self));
        true
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
