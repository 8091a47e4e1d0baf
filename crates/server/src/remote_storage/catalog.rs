//! The transport to an Iceberg REST catalog, with its three logins: a token, OAuth and SigV4.
//!
//! Source: Apache Iceberg's `rest-catalog-open-api.yaml`; RFC 6749, section 4.4.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use ottla_config::Environment;
use ottla_config::remote_storage::Provider;
use ottla_metadata::config::CatalogConfig;
use ottla_security::http::{Endpoint, RequestPath};
use ottla_table::{CatalogRequest, CatalogResponse};
use serde::Deserialize;

use super::backend::s3_builder;
use super::calls::Calls;
use super::config::StoreConfig;
use super::credentials::is_header_value;

/// Maximum size in bytes of a response. It has a table's metadata.
const RESPONSE_SIZE_MAX: u64 = 33 << 20;
/// Maximum time for which a token is reused.
const TOKEN_REUSE_MAX: Duration = Duration::from_secs(3600);
/// Timeout for getting AWS credentials, which may come from a service.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(20);
/// The statuses with which a catalog rejects an expired token.
const EXPIRED_STATUSES: [u16; 2] = [401, 419];

/// A client of a catalog. Its calls block.
pub(super) struct CatalogClient {
    /// The URL, without a final slash.
    url: String,
    endpoint: Endpoint,
    login: Login,
}

enum Login {
    None,
    Token(String),
    OAuth(Box<OAuth>),
    SigV4(SigV4),
}

/// The client credentials flow.
struct OAuth {
    endpoint: Endpoint,
    form: Vec<(&'static str, String)>,
    /// The latest token, and the time until which it is reused.
    token: Mutex<Option<(String, Instant)>>,
}

struct SigV4 {
    region: String,
    service: String,
    credentials: AwsCredentialProvider,
    /// The runtime on which the credentials are fetched. It starts with the first request.
    calls: OnceLock<std::io::Result<Calls>>,
}

impl CatalogClient {
    /// Returns `None` if the node has no catalog. Errors: the settings are invalid, or contradict each other.
    pub fn new(config: &CatalogConfig, environment: &Environment) -> anyhow::Result<Option<Self>> {
        let logins = [config.token.is_some(), config.credential.is_some(), config.sigv4_region.is_some()];
        let login_count = logins.into_iter().filter(|is_set| *is_set).count();
        ensure!(
            login_count <= 1,
            "set only one of ottla.iceberg.catalog.token, .credential and .sigv4.region"
        );
        ensure!(
            config.oauth_url.is_none() || config.credential.is_some(),
            "ottla.iceberg.catalog.oauth.url needs ottla.iceberg.catalog.credential"
        );

        let Some(url) = &config.url else {
            let is_unused = login_count == 0 && config.warehouse.is_none() && config.ca_file.is_none();
            ensure!(is_unused, "the settings ottla.iceberg.catalog.* need ottla.iceberg.catalog.url");
            return Ok(None);
        };
        let url = url.trim().trim_end_matches('/').to_owned();
        ensure!(!url.ends_with("/v1"), "ottla.iceberg.catalog.url must not end with /v1");
        let endpoint = endpoint(&url, config).context("invalid ottla.iceberg.catalog.url")?;

        let login = if let Some(token) = &config.token {
            ensure!(is_header_value(&token.0), "ottla.iceberg.catalog.token contains a control character");
            Login::Token(token.0.clone())
        } else if let Some(credential) = &config.credential {
            Login::OAuth(Box::new(OAuth::new(&credential.0, &url, config)?))
        } else if let Some(region) = &config.sigv4_region {
            Login::SigV4(SigV4::new(region, &config.sigv4_service, environment)?)
        } else {
            Login::None
        };
        Ok(Some(Self { url, endpoint, login }))
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// Errors: the login has failed, or there is no response.
    pub fn call(&self, request: &CatalogRequest) -> anyhow::Result<CatalogResponse> {
        let method = if request.body.is_some() { "POST" } else { "GET" };
        let body = request.body.as_deref().unwrap_or_default();
        let mut path = RequestPath::parse(&request.path);
        for (name, value) in &request.parameters {
            path = path.with(name, value);
        }

        let bearer = |token: &str| vec![("authorization".to_owned(), format!("Bearer {token}"))];
        let login = match &self.login {
            Login::None => Vec::new(),
            Login::Token(token) => bearer(token),
            Login::OAuth(oauth) => bearer(&oauth.token()?),
            Login::SigV4(signer) => signer.headers(method, &format!("{}{path}", self.url), body)?,
        };
        let mut headers = vec![("content-type", "application/json"), ("accept", "application/json")];
        headers.extend(login.iter().map(|(name, value)| (name.as_str(), value.as_str())));

        let response = self.endpoint.send(method, &path, &headers, body, RESPONSE_SIZE_MAX);
        let (status, body) =
            response.map_err(|error| anyhow!("cannot reach the catalog {}: {error}", self.url))?;

        // The writer repeats its request, which then gets a new token.
        if let Login::OAuth(oauth) = &self.login
            && EXPIRED_STATUSES.contains(&status)
        {
            oauth.token.lock().unwrap_or_else(PoisonError::into_inner).take();
        }
        Ok(CatalogResponse { status, body })
    }
}

fn endpoint(url: &str, config: &CatalogConfig) -> anyhow::Result<Endpoint> {
    check_no_credentials(url)?;
    ensure!(
        url.starts_with("https://") || url.starts_with("http://"),
        "it must start with https:// or http://"
    );

    let mut trust = BTreeMap::new();
    if let Some(path) = &config.ca_file {
        trust.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
        trust.insert("ssl.truststore.location".to_owned(), path.clone());
    }
    Ok(Endpoint::new(url, &trust)?)
}

/// Errors: the URL may contain a secret, which DescribeConfigs would return. The error does not quote it.
pub(super) fn check_no_credentials(url: &str) -> anyhow::Result<()> {
    ensure!(
        !url.contains(['@', '?', '#']),
        "it must look like https://HOST/PATH, without credentials: use ottla.iceberg.catalog.credential or .token"
    );
    Ok(())
}

impl OAuth {
    fn new(credential: &str, catalog_url: &str, config: &CatalogConfig) -> anyhow::Result<Self> {
        let Some((client_id, secret)) = credential.split_once(':') else {
            bail!("ottla.iceberg.catalog.credential must be CLIENT_ID:CLIENT_SECRET");
        };
        let url = config.oauth_url.clone().unwrap_or_else(|| format!("{catalog_url}/v1/oauth/tokens"));

        // Iceberg's own clients send the credential in the form, so every catalog accepts that.
        let mut form =
            vec![("grant_type", "client_credentials"), ("client_id", client_id), ("client_secret", secret)];
        if !config.oauth_scope.is_empty() {
            form.push(("scope", &config.oauth_scope));
        }

        Ok(Self {
            endpoint: endpoint(&url, config).context("invalid ottla.iceberg.catalog.oauth.url")?,
            form: form.into_iter().map(|(name, value)| (name, value.to_owned())).collect(),
            token: Mutex::default(),
        })
    }

    /// Returns a token that has at least half of its lifetime left.
    fn token(&self) -> anyhow::Result<String> {
        #[derive(Deserialize)]
        struct Grant {
            access_token: String,
            expires_in: Option<u64>,
        }

        // The lock is held during the request, so that all tables wait for one token and share it.
        let mut cached = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((token, _)) = cached.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }

        let sent_at = Instant::now();
        let form: Vec<_> = self.form.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let failure =
            "cannot get a token for the catalog; check ottla.iceberg.catalog.credential and .oauth.*";
        let body = self.endpoint.post_form(None, &form).context(failure)?;

        // The parser's error could quote the token.
        let grant =
            serde_json::from_slice::<Grant>(&body).ok().filter(|grant| is_header_value(&grant.access_token));
        let Grant { access_token, expires_in } =
            grant.context("the response has no access_token").context(failure)?;

        let reuse = expires_in
            .map_or(TOKEN_REUSE_MAX, |seconds| TOKEN_REUSE_MAX.min(Duration::from_secs(seconds) / 2));
        *cached = Some((access_token.clone(), sent_at + reuse));
        Ok(access_token)
    }
}

impl SigV4 {
    /// Finds the credentials as the client of a bucket does: in the environment, a file, or the instance.
    fn new(region: &str, service: &str, environment: &Environment) -> anyhow::Result<Self> {
        ensure!(
            is_header_value(region) && is_header_value(service),
            "ottla.iceberg.catalog.sigv4.* is malformed"
        );

        let mut config = StoreConfig::new(Provider::S3, "unused", "", CREDENTIALS_TIMEOUT)?;
        config.set("region", region);
        let client = s3_builder(&config.with_environment(environment))?.build();
        let client = client.map_err(|error| anyhow!(super::errors::convert("", &error).reason))?;

        let credentials = client.credentials().clone();
        Ok(Self {
            region: region.to_owned(),
            service: service.to_owned(),
            credentials,
            calls: OnceLock::new(),
        })
    }

    /// Returns the headers that sign a request.
    fn headers(&self, method: &str, url: &str, body: &str) -> anyhow::Result<Vec<(String, String)>> {
        let calls = self.calls.get_or_init(|| Calls::new(CREDENTIALS_TIMEOUT, 1, None));
        let calls = calls.as_ref().map_err(|error| anyhow!("cannot start a thread: {error}"))?;
        let credential = calls.run("", calls.call("", self.credentials.get_credential()));
        let credential = credential
            .map_err(|error| anyhow!("cannot get AWS credentials for the catalog: {}", error.reason))?;

        let mut request =
            hyper::Request::builder().method(method).uri(url).body(HttpRequestBody::from(body.to_owned()))?;
        AwsAuthorizer::new(&credential, &self.service, &self.region).try_authorize(&mut request, None)?;

        let headers = request.headers().iter();
        headers.map(|(name, value)| Ok((name.to_string(), value.to_str()?.to_owned()))).collect()
    }
}
