//! The thread that reloads key stores and trust stores when their configs or their files change. Reading a
//! store blocks on the disk and derives keys from passwords, which no other thread may wait for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use ottla_metadata::config::ConfigLayers;

use super::NodeSecurity;
use super::tls::{ListenerConfigs, ListenerTls, Source};

/// Interval between checks of the store files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which stores that failed to load are tried again, although they have not changed.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The handle of the reload thread. The thread exits when the handle is dropped; it is not joined, because it
/// may be blocked on a file system.
pub(crate) struct TlsReloader {
    commands: mpsc::Sender<Command>,
}

enum Command {
    Configure(ConfigLayers),
    Validate(ConfigLayers, Vec<String>, Box<dyn FnOnce(Result<(), String>) + Send>),
}

impl TlsReloader {
    /// Applies the dynamic configs in `layers` before it returns, and starts the thread.
    pub(crate) fn start(security: Arc<NodeSecurity>, layers: &ConfigLayers) -> io::Result<Self> {
        let of_static = ConfigLayers::of_static(Arc::clone(layers.static_config()));
        let static_listeners = ListenerConfigs::of_node(&of_static).unwrap_or_default().into_keys().collect();
        let mut reloader =
            Reloader { security, static_listeners, desired: BTreeMap::new(), failed: BTreeMap::new() };
        reloader.configure(layers);
        reloader.reload(Checks::Initial);

        let (commands, inbox) = mpsc::channel();
        thread::Builder::new().name("tls-reload".to_owned()).spawn(move || reloader.run(&inbox))?;
        Ok(Self { commands })
    }

    /// Applies changed dynamic configs. A listener whose new stores are rejected keeps its old ones.
    pub(crate) fn configure(&self, layers: ConfigLayers) {
        let _ = self.commands.send(Command::Configure(layers));
    }

    /// Checks that the node could switch to `layers`, and passes the result to `on_result`. `keys` are those
    /// that the request names, whether or not their values change.
    pub(crate) fn validate(
        &self,
        layers: ConfigLayers,
        keys: Vec<String>,
        on_result: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        let _ = self.commands.send(Command::Validate(layers, keys, Box::new(on_result)));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Checks {
    /// The node has not served yet, so the new stores need not resemble the old ones.
    Initial,
    Replacement,
}

/// The state of the reload thread.
struct Reloader {
    security: Arc<NodeSecurity>,
    /// Listeners that may stay open whatever the dynamic configs are.
    static_listeners: Vec<String>,
    /// The configs that each TLS listener should have. Its loaded ones differ until a reload succeeds.
    desired: BTreeMap<String, ListenerConfigs>,
    /// The last failed attempt of each listener.
    failed: BTreeMap<String, (Source, Instant)>,
}

impl Reloader {
    fn run(mut self, inbox: &Receiver<Command>) {
        loop {
            // Without a TLS listener, there is no file to poll.
            let timeout = if self.desired.is_empty() { Duration::MAX } else { POLL_INTERVAL };
            match inbox.recv_timeout(timeout) {
                Ok(Command::Configure(layers)) => self.configure(&layers),
                Ok(Command::Validate(layers, keys, on_result)) => {
                    // A request may announce a renewed file by setting its location again. The reload comes
                    // first, so that the file is in use when that request succeeds.
                    self.failed.clear();
                    self.reload(Checks::Replacement);
                    on_result(self.validate(&layers, &keys));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.reload(Checks::Replacement);
        }
    }

    fn configure(&mut self, layers: &ConfigLayers) {
        // The node ignores dynamic configs that conflict with each other, and has logged that.
        let Ok(desired) = ListenerConfigs::of_node(layers) else { return };

        let is_static = |name: &str| self.static_listeners.iter().any(|listener| listener == name);
        self.security.tls.retain(|name| desired.contains_key(name) || is_static(name));
        self.failed.retain(|name, _| desired.contains_key(name));
        self.desired = desired;
    }

    /// Checks that the listeners could be loaded with `layers`. It loads only those that the request
    /// concerns, so that a bad file does not block other changes.
    fn validate(&self, layers: &ConfigLayers, keys: &[String]) -> Result<(), String> {
        for (name, configs) in ListenerConfigs::of_node(layers).map_err(|error| error.to_string())? {
            let running = self.security.tls.get(&name);
            let is_running = running.as_ref().is_some_and(|running| running.source.configs == configs);

            // A listener is concerned if the request names one of its keys, or gives it new configs.
            if configs.uses_any(keys) || (!is_running && self.desired.get(&name) != Some(&configs)) {
                ListenerTls::load(Source::new(configs), running.as_deref())
                    .map_err(|error| format!("Invalid TLS configuration for listener {name}: {error}"))?;
            }
        }
        Ok(())
    }

    /// Loads each listener whose configs or files have changed. One that has failed with the same ones is
    /// tried again only after [`RETRY_INTERVAL`].
    fn reload(&mut self, checks: Checks) {
        for (listener, configs) in &self.desired {
            let source = Source::new(configs.clone());
            let running = self.security.tls.get(listener);

            let has_failed = |(failed, failed_at): &(Source, Instant)| {
                *failed == source && failed_at.elapsed() < RETRY_INTERVAL
            };
            if running.as_ref().is_some_and(|running| running.source == source)
                || self.failed.get(listener).is_some_and(has_failed)
            {
                continue;
            }

            let replaced = if checks == Checks::Replacement { running.as_deref() } else { None };
            match ListenerTls::load(source.clone(), replaced) {
                Ok(loaded) => {
                    self.security.tls.set(listener, loaded);
                    self.failed.remove(listener);
                    tracing::info!(listener, "loaded new TLS stores; they apply to new connections");
                }
                Err(error) => {
                    self.failed.insert(listener.clone(), (source, Instant::now()));
                    if running.is_some() {
                        tracing::error!(listener, %error, "failed to reload TLS stores; using the old ones");
                    } else {
                        tracing::error!(listener, %error, "failed to load TLS stores; rejecting clients");
                    }
                }
            }
        }
    }
}
