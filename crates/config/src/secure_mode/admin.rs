//! The admin user of a new cluster in secure mode, and the client configurations with its login.

use std::path::Path;

use anyhow::Context;
use ottla_client::Address;
use ottla_metadata::config::{Listener, StaticConfig};
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::scram::ScramMechanism;
use ottla_security::jaas::{self, SCRAM_MODULE};
use ottla_storage::layout::META_PROPERTIES;

use super::{CA_FILE, CLIENT_LISTENER, INTERNAL_LISTENER, JOIN_FILE, NODE_FILE, SecureMode, files};

/// The user name of the admin.
pub(super) const NAME: &str = "admin";
pub(super) const CLIENT_FILE: &str = "client.properties";
pub(super) const LIBRDKAFKA_FILE: &str = "librdkafka.conf";
const MECHANISM: ScramMechanism = ScramMechanism::Sha512;

/// The admin user of a cluster that is about to be formed.
pub struct NewAdmin {
    /// The credential for the cluster's first metadata.
    pub credential: UserScramCredentialRecord,
    /// The text for the operator: the created files, and the next steps.
    pub instructions: String,
}

impl SecureMode {
    /// Writes `client.properties` and `librdkafka.conf` if this node forms the cluster, which it does if its
    /// directory is still unformatted after `--join`. The files are durable before the credential is, so no
    /// crash locks the operator out.
    pub fn create_admin(&self, advertised: &[Listener]) -> anyhow::Result<Option<NewAdmin>> {
        if self.dir.join(META_PROPERTIES).exists() {
            return Ok(None);
        }

        let address = |name: &str| {
            let listener = advertised.iter().find(|listener| listener.name == name);
            let address = listener.map(|listener| Address::new(&listener.host, listener.port));
            address.with_context(|| format!("--secure needs an advertised listener named {name}"))
        };
        let client = address(CLIENT_LISTENER)?;
        let internal = address(INTERNAL_LISTENER)?;

        let path = self.dir.join(CLIENT_FILE);
        // A used directory without an identity may be rejected at boot. Its password must then survive.
        let password = match stored_password(&path) {
            Some(password) if !self.is_new => password,
            _ => random_text()?,
        };

        let text = client_properties(&client, &password, &files::read(&self.dir.join(CA_FILE))?);
        files::write(&path, &text, files::OWNER_ONLY)?;
        let dir = std::path::absolute(&self.dir)?;
        let text = librdkafka_config(&client, &password, &dir.join(CA_FILE));
        files::write(&dir.join(LIBRDKAFKA_FILE), &text, files::OWNER_ONLY)?;

        // The password has 128 random bits, so more iterations would add nothing.
        let salt = random_text()?.into_bytes();
        let iterations = ScramMechanism::ITERATIONS_MIN;
        let salted = MECHANISM.salted_password(&password, &salt, iterations);
        let credential = MECHANISM.credential(NAME, &salt, &salted, iterations);
        Ok(Some(NewAdmin { credential, instructions: instructions(&dir, &internal) }))
    }
}

fn random_text() -> anyhow::Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

fn stored_password(path: &Path) -> Option<String> {
    let properties = StaticConfig::from_properties(&files::read(path).ok()?).ok()?;
    jaas::parse_entry(properties.get("sasl.jaas.config")?).ok()?.options.remove("password")
}

/// Returns a file that refers to no other file, so that it can be copied to any machine.
fn client_properties(bootstrap: &Address, password: &str, ca_certificate: &str) -> String {
    let certificate = ca_certificate.lines().collect::<Vec<_>>().join("\\n\\\n  ");
    let mechanism = MECHANISM.name();
    format!(
        "# The admin of this cluster, for --command-config of ottla and of Kafka's tools. Keep it secret.
bootstrap.servers={bootstrap}
security.protocol=SASL_SSL
sasl.mechanism={mechanism}
sasl.jaas.config={SCRAM_MODULE} required \\
  username=\"{NAME}\" password=\"{password}\";
ssl.truststore.type=PEM
ssl.truststore.certificates={certificate}
"
    )
}

/// Returns the same login with librdkafka's keys. The CA certificate is named by its path, because kcat reads
/// no value of several lines.
fn librdkafka_config(bootstrap: &Address, password: &str, ca_file: &Path) -> String {
    let mechanism = MECHANISM.name();
    let ca_file = ca_file.display();
    format!(
        "# The admin of this cluster, for `kcat -F` and other clients that use librdkafka. Keep it secret.
# The login needs librdkafka 2.6.1 or later (`kcat -V`); older ones get \"invalid credentials\".
bootstrap.servers={bootstrap}
security.protocol=SASL_SSL
sasl.mechanism={mechanism}
sasl.username={NAME}
sasl.password={password}
ssl.ca.location={ca_file}
"
    )
}

fn instructions(dir: &Path, internal: &Address) -> String {
    let client_file = dir.join(CLIENT_FILE);
    let dir = dir.display();
    let client_file = client_file.display();
    format!(
        "Created a secure cluster. Clients need TLS, a password and ACLs. The files in {dir}:
  {CLIENT_FILE:17}  the login of the super user `{NAME}` (secret)
  {LIBRDKAFKA_FILE:17}  the same login for kcat and librdkafka (secret)
  {CA_FILE:17}  the CA certificate, which every client must trust
  {NODE_FILE:17}  this node's key and certificate (secret)
  {JOIN_FILE:17}  the CA key, with which further nodes join (secret)
To use the console, import {CA_FILE} into your browser, open the https:// address below, and log in
as `{NAME}` with the password in {CLIENT_FILE}.
To add a user:
  export OTTLA_COMMAND_CONFIG={client_file}
  ottla user create alice
  ottla acl add alice --producer --consumer --topic orders --group billing
To add a node, copy {JOIN_FILE} to its machine, and run there:
  ottla serve --secure --listen HOST:9092 --join {internal} --join-file {JOIN_FILE}
"
    )
}
