//! Host name lookups that block no runtime thread and whose late results are not lost.
//!
//! A lookup runs on a thread of its own, because the runtime's blocking pool may be busy with disk work, and
//! it continues when its caller times out. Callers share one lookup per host. While a lookup is slow, they
//! use the previous result.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use tokio::sync::watch;

use crate::address::Address;

/// Time for which a result, or a failure, is reused without another lookup. It only limits the rate of
/// lookups during reconnects: a host that moved to another address must be found quickly.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// Time to wait for a lookup before the previous result is used.
const REFRESH_WAIT: Duration = Duration::from_millis(100);
/// Number of cached hosts at which those without a lookup in progress are evicted.
const HOSTS_MAX: usize = 4096;

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;
type LookupResult = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// A caching host name resolver. Clones share the cache; the default uses the system's resolver and one cache
/// per process.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<Lookup>,
    hosts: Arc<Mutex<BTreeMap<String, watch::Sender<HostState>>>>,
}

#[derive(Default)]
struct HostState {
    /// The latest completed lookup, and the time at which it completed.
    latest: Option<(LookupResult, Instant)>,
    is_in_progress: bool,
}

impl Default for Resolver {
    fn default() -> Self {
        static SYSTEM: LazyLock<Resolver> =
            LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));
        SYSTEM.clone()
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    /// Creates a resolver with an empty cache that calls `lookup`, which may block. The ports that `lookup`
    /// returns are ignored.
    pub fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { lookup: Arc::new(lookup), hosts: Arc::default() }
    }

    /// Returns the socket addresses of `address`, at least one. If the lookup is slow and the previous one
    /// succeeded, returns the previous result.
    ///
    /// Errors: the name does not resolve.
    pub async fn resolve(&self, address: &Address) -> Result<Vec<SocketAddr>, Arc<io::Error>> {
        let mut current = std::pin::pin!(self.resolve_current(address));
        if let Ok(result) = tokio::time::timeout(REFRESH_WAIT, &mut current).await {
            return result;
        }

        match self.previous(&address.host) {
            Some(found) => Ok(with_port(found, address.port)),
            None => current.await,
        }
    }

    /// Like [`resolve`](Self::resolve), but always waits for a lookup in progress.
    pub(crate) async fn resolve_current(&self, address: &Address) -> LookupResult {
        if let Ok(ip) = address.host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, address.port)]);
        }

        let mut receiver = self.refresh(&address.host)?;
        let state = receiver.wait_for(|state| !state.is_in_progress).await.map_err(io::Error::other)?;
        let (result, _) = state.latest.clone().expect("a lookup has completed");
        Ok(with_port(result?, address.port))
    }

    fn previous(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        let state = hosts.get(host)?.borrow();
        state.latest.clone()?.0.ok()
    }

    /// Starts a lookup unless one is in progress or has just completed.
    fn refresh(&self, host: &str) -> io::Result<watch::Receiver<HostState>> {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        if hosts.len() >= HOSTS_MAX {
            hosts.retain(|_, state| state.borrow().is_in_progress);
        }

        let sender = hosts.entry(host.to_owned()).or_default();
        let mut started = Ok(());

        // The closure returns `false`, because the receivers need no wakeup until the lookup completes.
        sender.send_if_modified(|state| {
            let is_recent = state.latest.as_ref().is_some_and(|(_, at)| at.elapsed() < REUSE_TIME);
            if !state.is_in_progress && !is_recent {
                started = self.spawn_lookup(host.to_owned(), sender.clone());
                state.is_in_progress = started.is_ok();
            }
            false
        });

        started.map(|()| sender.subscribe())
    }

    fn spawn_lookup(&self, host: String, sender: watch::Sender<HostState>) -> io::Result<()> {
        let lookup = Arc::clone(&self.lookup);
        let run = move || {
            let result = match lookup(&host) {
                Ok(found) if found.is_empty() => Err(io::Error::other("the name has no address")),
                result => result,
            };
            let latest = Some((result.map_err(Arc::new), Instant::now()));
            sender.send_replace(HostState { latest, is_in_progress: false });
        };

        // `getaddrinfo` cannot be canceled, so the thread is not joined.
        thread::Builder::new().name("name lookup".to_owned()).spawn(run).map(drop)
    }
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::mpsc;

    use super::*;

    /// A resolver whose lookups block until the test sends their result.
    pub(crate) fn manual() -> (Resolver, mpsc::Sender<&'static str>) {
        let (results, receiver) = mpsc::channel::<&str>();
        let receiver = Mutex::new(receiver);
        let lookup = move |_: &str| {
            let ip = receiver.lock().unwrap().recv().map_err(io::Error::other)?;
            Ok(vec![SocketAddr::new(ip.parse().map_err(io::Error::other)?, 0)])
        };
        (Resolver::new(lookup), results)
    }

    /// Makes every cached result too old for reuse.
    pub(crate) fn expire(resolver: &Resolver) {
        for state in resolver.hosts.lock().unwrap().values() {
            state.send_modify(|state| state.latest.iter_mut().for_each(|(_, at)| *at -= REUSE_TIME));
        }
    }

    fn at(text: &str) -> Vec<SocketAddr> {
        vec![text.parse().unwrap()]
    }

    #[tokio::test]
    async fn lookup_that_outlives_its_callers_serves_next_caller() {
        let (resolver, results) = manual();
        let address = Address::new("node", 7);
        for _ in 0..3 {
            assert!(
                tokio::time::timeout(Duration::from_millis(1), resolver.resolve(&address)).await.is_err()
            );
        }
        // One result is enough, because the callers share one lookup.
        results.send("10.0.0.1").unwrap();
        assert_eq!(resolver.resolve(&address).await.unwrap(), at("10.0.0.1:7"));
    }

    #[tokio::test]
    async fn previous_result_is_used_until_slow_lookup_completes() {
        let (resolver, results) = manual();
        let address = Address::new("node", 7);
        results.send("10.0.0.1").unwrap();
        resolver.resolve(&address).await.unwrap();
        expire(&resolver);
        assert_eq!(resolver.resolve(&address).await.unwrap(), at("10.0.0.1:7"));
        results.send("10.0.0.2").unwrap();
        assert_eq!(resolver.resolve_current(&address).await.unwrap(), at("10.0.0.2:7"));
        expire(&resolver);
        results.send("no such name").unwrap();
        assert!(resolver.resolve_current(&address).await.is_err());
        assert_eq!(resolver.previous("node"), None);
    }

    #[test]
    fn lookup_completes_while_blocking_pool_is_busy() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().max_blocking_threads(1).build().unwrap();
        let (release, released) = mpsc::channel::<()>();
        runtime.block_on(async {
            let busy = tokio::task::spawn_blocking(move || released.recv());
            let resolver = Resolver::default();
            let address = Address::new("localhost", 7);
            let resolved = tokio::time::timeout(Duration::from_secs(30), resolver.resolve(&address)).await;
            drop(release);
            let _ = busy.await;
            assert!(resolved.unwrap().is_ok());
        });
    }
}
