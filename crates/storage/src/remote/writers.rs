//! The tokens with which a broker shows that it is not a copy, and notices a second process with its id.
//!
//! ```text
//! _ottla/<owner>/writers/<broker id>/<number>.json     created, never overwritten
//! <metadata directory>/.ottla_remote_writer            the last two tokens, and the directory's birth time
//! ```
//!
//! Each broker regularly stores a random token on its disk, and then creates the next object with it. So a
//! backup or a clone is behind the store as soon as the original has run on, and of two processes with the
//! same token only one creates the next object. A copy that was made file by file also has another birth
//! time.
//!
//! A broker without the newest token writes only if another broker's object names its incarnation, which
//! shows that both use the same controller. Otherwise an operator must confirm it
//! (docs/design/recovery.md#evidence).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard, PoisonError};

use ottla_protocol::types::{BrokerId, Offset, Uuid};
use serde::{Deserialize, Serialize};

use super::backup::{Owner, to_json};
use super::{RemoteError, RemoteErrorKind, RemoteStorage};
use crate::io::{Disk, read_file, replace_file};
use crate::layout::REMOTE_WRITER;
use crate::origin::DirectoryOrigin;

/// The cluster-wide config that holds [`Writer::probe`].
pub const PROBE_ID_CONFIG: &str = "ottla.remote.storage.probe.id";
/// The reason for which a new broker is [unconfirmed](Renewal::Unconfirmed) at first.
pub const NEVER_WRITTEN: &str =
    "this broker's data directory has never written to it, and no other broker confirms it";
const FILE_SIZE_MAX: u64 = 4096;

/// A broker that renews its token.
#[derive(Debug)]
pub struct Writer {
    /// Its id.
    pub broker: BrokerId,
    /// The incarnation id of its registration.
    pub incarnation: Uuid,
    /// All registered brokers, with their incarnation ids.
    pub registered: BTreeMap<BrokerId, Uuid>,
    /// A value by which a command recognizes the store that its cluster writes to.
    pub probe: Option<String>,
    /// A random value for the next token.
    pub token: Uuid,
    /// Its disk.
    pub disk: Arc<dyn Disk>,
    /// Its metadata directory.
    pub dir: PathBuf,
    /// The origin of that directory.
    pub origin: DirectoryOrigin,
    /// The offset of its metadata image.
    pub metadata_offset: Offset,
}

/// The result of [`RemoteStorage::renew`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The broker may write.
    Confirmed,
    /// The broker may run on a copy, for this reason.
    Unconfirmed(&'static str),
    /// The broker was confirmed, and another process has since written a token with its id.
    Overtaken,
}

/// The state of a confirmed broker.
#[derive(Clone, Debug)]
pub(super) struct Confirmed {
    owner: Owner,
    broker: BrokerId,
    tokens: Tokens,
}

/// The content of the local file.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Tokens {
    /// The directory of the objects.
    writers_dir: String,
    /// The birth time of the metadata directory, if the file system records it.
    created_ns: Option<i64>,
    /// [`Writer::metadata_offset`]. The files of earlier versions lack it.
    #[serde(default)]
    metadata_offset: i64,
    previous: Option<Token>,
    /// Its object may not exist yet.
    next: Token,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    number: u64,
    value: String,
}

/// The content of an object.
#[derive(Serialize, Deserialize)]
struct TokenObject {
    token: String,
    #[serde(default)]
    brokers: Vec<i32>,
    incarnations: Vec<String>,
    probe: Option<String>,
}

impl Tokens {
    /// Reads the file. One that is missing or corrupt proves nothing, and gives `None`.
    fn read(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        let bytes = read_file(disk, &dir.join(REMOTE_WRITER), FILE_SIZE_MAX).ok()??;
        serde_json::from_slice(&bytes).ok()
    }

    fn contains(&self, token: &Token) -> bool {
        self.next == *token || self.previous.as_ref() == Some(token)
    }
}

impl RemoteStorage {
    /// Checks that the newest token of `writer` is its own, and writes the next one. Call it regularly, from
    /// one thread, after the check of the owner.
    ///
    /// Errors: the store or the disk fails. A confirmed broker stays confirmed.
    pub fn renew(&self, owner: &Owner, writer: &Writer) -> Result<Renewal, RemoteError> {
        let dir = self.writers_dir(owner);
        let broker = writer.broker;

        // Find this broker's newest token in the store.
        let numbers = self.list_tokens(&dir, "")?;
        let own_numbers = numbers.get(&broker).map_or(&[][..], Vec::as_slice);
        let newest = own_numbers.last().map(|number| self.get_token(&dir, broker, *number)).transpose()?;

        // Find the tokens that this broker knows: in memory if it is confirmed already, or else on its disk.
        let running = self
            .confirmed()
            .clone()
            .filter(|confirmed| confirmed.owner == *owner)
            .map(|confirmed| confirmed.tokens);
        let is_running = running.is_some();
        let created_ns = writer.origin.created_ns;
        let stored = running
            .or_else(|| Tokens::read(&*writer.disk, &writer.dir))
            .filter(|tokens| tokens.writers_dir == dir);

        // A copy that was confirmed has since stored tokens with its own birth time.
        let is_copy = !is_running && stored.as_ref().is_some_and(|tokens| tokens.created_ns != created_ns);
        let is_current =
            |tokens: &Tokens| !is_copy && newest.as_ref().is_some_and(|newest| tokens.contains(newest));

        // There is no doubt if the broker knows its newest token, or if no broker has written yet. A running
        // broker also continues if the store has none of its tokens.
        let doubt = match &stored {
            Some(stored) if is_current(stored) => None,
            _ if numbers.is_empty() || (is_running && newest.is_none()) => None,
            None => Some(NEVER_WRITTEN),
            Some(_) if is_copy => {
                Some("this broker's data directory is a copy of the one that has written to it")
            }
            Some(_) => {
                Some("it has newer writes than this broker's data directory, which is a backup or a clone")
            }
        };

        // A broker in doubt that has just started is still confirmed if the newest object of another broker
        // names its incarnation. If only removed brokers have written, no object will ever do that, so one
        // that names this broker's id is enough. A running broker in doubt was overtaken by another process.
        let has_only_removed = numbers.keys().all(|id| !writer.registered.contains_key(id));
        let is_confirming = |peer, object: TokenObject| {
            (peer != broker && object.incarnations.contains(&writer.incarnation.to_string()))
                || (has_only_removed && object.brokers.contains(&broker.0))
        };
        if let Some(doubt) = doubt
            && (is_running || !self.any_newest(&dir, &numbers, is_confirming)?)
        {
            return Ok(self.lose_confirmation(is_running, doubt));
        }

        let confirm = |tokens: &Tokens| {
            *self.confirmed() = Some(Confirmed { owner: owner.clone(), broker, tokens: tokens.clone() });
        };

        // The token is stored on the disk before its object is created, so that a crash in between does not
        // make the broker look like a backup.
        let tokens = match stored.clone().filter(|tokens| !is_copy && tokens.previous == newest) {
            // The stored token follows the newest object, so it has not been written yet. It is used again,
            // because an attempt that has timed out may still create its object.
            Some(tokens) => tokens,
            None => {
                let number = newest.as_ref().map_or(0, |newest| newest.number.saturating_add(1));
                let next = Token { number, value: writer.token.to_string() };
                let tokens = Tokens {
                    writers_dir: dir.clone(),
                    created_ns,
                    metadata_offset: writer.metadata_offset.0,
                    previous: newest.clone(),
                    next,
                };
                if let Err(error) =
                    replace_file(&*writer.disk, &writer.dir.join(REMOTE_WRITER), &to_json(&tokens))
                {
                    // A full disk must not stop the uploads that free it.
                    let unavailable = || RemoteError::new(RemoteErrorKind::Unavailable, &dir, error);
                    confirm(&stored.filter(is_current).ok_or_else(unavailable)?);
                    return Ok(Renewal::Confirmed);
                }
                tokens
            }
        };

        // `check_confirmed` on another thread must know the new number before it can see the new object.
        if is_running {
            confirm(&tokens);
        }

        // Of two processes with this broker's id, only one creates the object. An object that exists with
        // this token is from an earlier attempt.
        let number = tokens.next.number;
        let object = TokenObject {
            token: tokens.next.value.clone(),
            brokers: writer.registered.keys().map(|id| id.0).collect(),
            incarnations: writer.registered.values().map(Uuid::to_string).collect(),
            probe: writer.probe.clone(),
        };
        if !self.store.create(&token_key(&dir, broker, number), to_json(&object))?
            && self.get_token(&dir, broker, number)? != tokens.next
        {
            return Ok(
                self.lose_confirmation(is_running, "another process writes to it with this broker's id")
            );
        }
        confirm(&tokens);

        // The object that was the newest until now stays, because another broker may be reading it.
        let outdated = own_numbers.iter().rev().skip(1).map(|number| token_key(&dir, broker, *number));
        // The next renewal repeats a failed deletion.
        drop(self.store.delete(&outdated.collect::<Vec<_>>()));
        Ok(Renewal::Confirmed)
    }

    /// Checks that this broker is confirmed, and that no other process has written a later token with its id.
    pub(super) fn check_confirmed(&self, owner: &Owner) -> Result<(), RemoteError> {
        let dir = self.writers_dir(owner);
        let own = || {
            let guard = self.confirmed();
            guard
                .as_ref()
                .filter(|confirmed| confirmed.owner == *owner)
                .map(|confirmed| (confirmed.broker, confirmed.tokens.next.number))
        };
        let error = |reason| RemoteError::new(RemoteErrorKind::Unavailable, &dir, reason);
        let (broker, _) = own().ok_or_else(|| error("this broker is not confirmed as a writer"))?;
        let numbers = self.list_tokens(&dir, &format!("{broker}/"))?;

        // The own number is read after the listing. A concurrent renewal raises it before it creates the
        // object, so this broker's own new object is never taken for that of another process.
        if numbers.get(&broker).and_then(|listed| listed.last().copied()) > own().map(|(_, number)| number) {
            return Err(error("another process writes with this broker's id"));
        }
        Ok(())
    }

    /// Returns `true` if a confirmed broker of `owner` has written this [probe](Writer::probe) with its
    /// newest token.
    pub fn has_token_with(&self, owner: &Owner, probe: &str) -> Result<bool, RemoteError> {
        let dir = self.writers_dir(owner);
        self.any_newest(&dir, &self.list_tokens(&dir, "")?, |_, object| {
            object.probe.as_deref() == Some(probe)
        })
    }

    fn lose_confirmation(&self, was_confirmed: bool, reason: &'static str) -> Renewal {
        *self.confirmed() = None;
        if was_confirmed { Renewal::Overtaken } else { Renewal::Unconfirmed(reason) }
    }

    /// Returns `true` if the newest object of any broker satisfies `is_wanted`.
    fn any_newest(
        &self,
        dir: &str,
        numbers: &BTreeMap<BrokerId, Vec<u64>>,
        is_wanted: impl Fn(BrokerId, TokenObject) -> bool,
    ) -> Result<bool, RemoteError> {
        for (broker, number) in numbers.iter().filter_map(|(id, numbers)| Some((*id, *numbers.last()?))) {
            if is_wanted(broker, self.get_json(&token_key(dir, broker, number))?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the ascending numbers of each broker's objects below `subdir`.
    fn list_tokens(&self, dir: &str, subdir: &str) -> Result<BTreeMap<BrokerId, Vec<u64>>, RemoteError> {
        let parse = |key: &str| {
            let (broker, name) = key.strip_prefix(dir)?.split_once('/')?;
            Some((BrokerId(broker.parse().ok()?), name.strip_suffix(".json")?.parse().ok()?))
        };
        let mut numbers = BTreeMap::<_, Vec<u64>>::new();
        for (broker, number) in
            self.store.list(&format!("{dir}{subdir}"))?.iter().filter_map(|object| parse(&object.key))
        {
            numbers.entry(broker).or_default().push(number);
        }

        numbers.values_mut().for_each(|numbers| numbers.sort_unstable());
        Ok(numbers)
    }

    fn get_token(&self, dir: &str, broker: BrokerId, number: u64) -> Result<Token, RemoteError> {
        let object: TokenObject = self.get_json(&token_key(dir, broker, number))?;
        Ok(Token { number, value: object.token })
    }

    fn writers_dir(&self, owner: &Owner) -> String {
        format!("{}writers/", self.owner_dir(owner))
    }

    fn confirmed(&self) -> MutexGuard<'_, Option<Confirmed>> {
        self.confirmed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `true` if `dir` has tokens from a directory whose birth time was not `created_ns`.
pub(crate) fn has_foreign_tokens(disk: &dyn Disk, dir: &Path, created_ns: Option<i64>) -> bool {
    Tokens::read(disk, dir).is_some_and(|tokens| tokens.created_ns != created_ns)
}

/// Returns the offset of the metadata with which the tokens in `dir` were written, if there are any.
pub(crate) fn confirmed_at(disk: &dyn Disk, dir: &Path) -> Option<Offset> {
    Tokens::read(disk, dir).map(|tokens| Offset(tokens.metadata_offset))
}

fn token_key(dir: &str, broker: BrokerId, number: u64) -> String {
    format!("{dir}{broker}/{number:020}.json")
}
