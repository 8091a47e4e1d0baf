//! The security of the HTTP listener, which follows from that of the node's other listeners
//! (docs/design/security.md#console).
//!
//! The console's connections carry the node's own credentials. It must therefore not be open if any listener
//! is not.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_broker::security::sasl::SaslListener;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::SecurityProtocol;
use ottla_security::tls::{ClientAuth, ServerTls};

use crate::security::{NodeSecurity, uses_sasl, uses_tls};

/// The security of the HTTP listener at one time.
pub(super) struct Policy {
    /// The TLS settings.
    pub tls: Option<ServerTls>,
    /// `true` if this machine may use the console without TLS, although there are TLS settings.
    pub exempts_loopback: bool,
    pub access: Access,
}

impl Policy {
    /// Returns `true` if a client at `address` must use TLS for the console.
    pub fn requires_tls(&self, address: IpAddr) -> bool {
        self.tls.is_some() && !(self.exempts_loopback && address.is_loopback())
    }
}

/// The condition for using the console.
pub(super) enum Access {
    /// None. If the node has an authorizer, each request has the rights of `User:ANONYMOUS`.
    Open,
    Login(LoginMethods),
    /// The node is secured, but no login is possible. The text states the remedy.
    Closed(String),
}

/// The logins of one listener that work over HTTP. There is at least one.
pub(super) struct LoginMethods {
    /// The listener's mechanisms, if it has PLAIN, SCRAM or OAUTHBEARER.
    pub sasl: Option<Arc<SaslListener>>,
    /// `true` if a client certificate identifies its user.
    pub has_certificates: bool,
}

/// The source of the current [`Policy`], which changes with reloaded stores and dynamic `ssl.*` configs.
pub(super) struct Policies {
    security: Arc<NodeSecurity>,
    has_authorizer: bool,
    /// `ottla.http.plaintext.enable`.
    allows_plaintext: bool,
    /// `ottla.http.security.listener.name`.
    configured: Option<String>,
    listeners: Vec<Candidate>,
}

/// A listener of the static configuration.
struct Candidate {
    name: String,
    protocol: SecurityProtocol,
    /// `true` for the inter-broker listener and the controller listeners.
    is_for_nodes: bool,
    /// `false` for a controller listener of a broker: its users may have no access to records.
    is_eligible: bool,
}

impl Policies {
    pub fn new(config: &BrokerConfig, security: Arc<NodeSecurity>) -> Self {
        let node = &config.node;
        let listeners = node.listeners.iter().map(|listener| {
            let is_controller = node.controller_listener_names.contains(&listener.name);
            Candidate {
                name: listener.name.clone(),
                protocol: listener.security_protocol,
                is_for_nodes: is_controller || listener.name == node.inter_broker_listener,
                is_eligible: !is_controller || !node.roles.broker,
            }
        });
        Self {
            security,
            has_authorizer: config.authorizer.is_enabled,
            allows_plaintext: config.monitor.allows_plaintext,
            configured: config.monitor.security_listener.clone().filter(|name| !name.is_empty()),
            listeners: listeners.collect(),
        }
    }

    /// Returns the policy that follows from the listeners' current TLS and SASL settings.
    pub fn current(&self) -> Policy {
        let authenticates = self.listeners.iter().any(|listener| uses_sasl(listener.protocol))
            || self.security.tls.requests_certificates();

        // Select the listener whose logins and certificate the HTTP listener uses.
        let selected = match &self.configured {
            Some(name) => self.listeners.iter().find(|listener| listener.name == *name),
            None if authenticates || self.has_authorizer => self.best_listener(),
            None => {
                // Without logins and ACLs, the console is open. It needs TLS if all clients do.
                let needs_tls = !self.allows_plaintext && self.encrypts_clients();
                let tls = if needs_tls { self.tls(None) } else { None };
                return Policy { tls, exempts_loopback: true, access: Access::Open };
            }
        };

        // Without a usable login, the console is open only if no listener has a login that it would bypass.
        let access = match (selected.and_then(|listener| self.methods(listener)), &self.configured) {
            (Some(methods), _) => Access::Login(methods),
            (None, Some(name)) if selected.is_none() => Access::Closed(format!(
                "ottla.http.security.listener.name is {name}, but this node has no such listener"
            )),
            (None, _) if !authenticates => Access::Open,
            (None, name) => Access::Closed(format!(
                "this node authenticates its clients, but {} none of the logins that the console supports. \
                 Enable SCRAM, PLAIN, OAUTHBEARER or ssl.client.auth on a listener, and name it in \
                 ottla.http.security.listener.name",
                name.as_ref()
                    .map_or("its client listeners have".into(), |name| format!("listener {name} has"))
            )),
        };

        Policy { tls: self.tls(selected), exempts_loopback: false, access }
    }

    /// Returns `true` if all client listeners use TLS. If the node has no listener only for clients, they use
    /// the inter-broker listener, so that one counts.
    fn encrypts_clients(&self) -> bool {
        let has_client_listener = self.listeners.iter().any(|listener| !listener.is_for_nodes);
        let is_for_clients = |listener: &&Candidate| {
            if has_client_listener { !listener.is_for_nodes } else { listener.is_eligible }
        };
        self.listeners.iter().filter(is_for_clients).all(|listener| uses_tls(listener.protocol))
    }

    /// Returns the listener that people most likely use. In the order of importance, it has a usable login,
    /// is not meant for nodes, has TLS, and has SASL. The first one wins a tie.
    fn best_listener(&self) -> Option<&Candidate> {
        self.listeners.iter().filter(|listener| listener.is_eligible).min_by_key(|listener| {
            let lacks_tls = self.security.tls.server(&listener.name).is_none();
            let lacks_login = self.methods(listener).is_none();
            (lacks_login, listener.is_for_nodes, lacks_tls, !uses_sasl(listener.protocol))
        })
    }

    /// Returns the logins of `listener` that work over HTTP, or `None` if it has none.
    fn methods(&self, listener: &Candidate) -> Option<LoginMethods> {
        if uses_sasl(listener.protocol) {
            let sasl = self.security.sasl.listener(&listener.name)?;
            let is_usable = sasl.accepts_passwords() || sasl.accepts_bearer_tokens();
            return is_usable.then(|| LoginMethods { sasl: Some(Arc::clone(sasl)), has_certificates: false });
        }

        let has_certificates = self.security.tls.server(&listener.name)?.client_auth() != ClientAuth::None;
        has_certificates.then_some(LoginMethods { sasl: None, has_certificates })
    }

    /// Returns the settings of `selected`, or else the certificate of another listener.
    fn tls(&self, selected: Option<&Candidate>) -> Option<ServerTls> {
        let tls_of = |listener: &Candidate| self.security.tls.server(&listener.name);
        if let Some(tls) = selected.and_then(tls_of) {
            return Some(tls);
        }

        // A listener for clients is preferred. Client certificates are no login here, so none is requested.
        let others = self.listeners.iter().filter_map(|other| Some((other.is_for_nodes, tls_of(other)?)));
        let (_, tls) = others.min_by_key(|(is_for_nodes, _)| *is_for_nodes)?;
        Some(tls.without_client_auth())
    }
}
