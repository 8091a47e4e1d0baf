//! SeaweedFS, a real S3 server, for the tests and the benchmark of tiered storage.
//!
//! The first start installs it from conda-forge, into `$OTTLA_CACHE` or `compat/.cache`.

mod install;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use ureq::Agent;
use ureq::http::Request;

/// The bucket that exists after the start.
pub const BUCKET: &str = "kafka";
/// The id of the only access key.
pub const ACCESS_KEY_ID: &str = "ottla-test";
/// The secret of that key.
pub const SECRET_ACCESS_KEY: &str = "secret-of-the-test";

/// Each service has two ports: one for HTTP, and the next for gRPC.
const SERVICES: [&str; 4] = ["s3", "filer", "master", "volume"];
const PORT_COUNT: u16 = 2 * SERVICES.len() as u16;
const TIMEOUT: Duration = Duration::from_secs(120);

/// A running server on the loopback interface. Dropping it kills the server, and removes its data.
pub struct SeaweedFs {
    /// The port of the S3 API.
    pub port: u16,
    process: Child,
    dir: TempDir,
}

impl SeaweedFs {
    /// Starts a server with the empty bucket [`BUCKET`], and waits until it accepts writes.
    ///
    /// Errors: `$OTTLA_NO_DOWNLOADS` is set, the installation fails, or the server does not start.
    pub fn start() -> anyhow::Result<Self> {
        anyhow::ensure!(
            std::env::var_os("OTTLA_NO_DOWNLOADS").is_none(),
            "`cargo xtask test` must not need an S3 server: start the name of this test with `s3_`"
        );
        let mut command = Command::new(install::executable()?);
        let dir = TempDir::new()?;
        let port = free_ports();
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-s3", "-s3.port.iceberg=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        // Volumes grow on demand. By default, their number depends on the free space.
        command.args(["-volume.max=1000", "-master.volumeSizeLimitMB=1024", "-volume.minFreeSpace=0"]);
        for (service, port) in SERVICES.into_iter().zip((port..).step_by(2)) {
            command.args([format!("-{service}.port={port}"), format!("-{service}.port.grpc={}", port + 1)]);
        }
        let log = File::create(dir.path().join("log"))?;
        command.current_dir(&dir).env_clear().envs(Self::credentials());
        let process = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let mut server = Self { port, process, dir };
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = server.prepare() {
            let is_starting = server.process.try_wait()?.is_none() && Instant::now() < deadline;
            let log = || fs::read_to_string(server.dir.path().join("log")).unwrap_or_default();
            ensure!(is_starting, "SeaweedFS did not start: {error:#}\n{}", log());
            thread::sleep(Duration::from_millis(50));
        }
        Ok(server)
    }

    /// Returns the environment variables with the access key.
    #[must_use]
    pub fn credentials() -> [(String, String); 2] {
        [("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
    }

    /// Returns the URL of the S3 API.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Returns the value of `ottla.remote.storage.url` for `prefix` in [`BUCKET`].
    #[must_use]
    pub fn url(&self, prefix: &str) -> String {
        format!("s3://{BUCKET}/{prefix}?endpoint={}", self.endpoint())
    }

    /// Sends a signal to the server. After `STOP` it accepts connections, but does not respond until `CONT`.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.process), signal)?)
    }

    /// Returns the keys in [`BUCKET`], without using the S3 API. Those that begin with `.uploads/` are parts
    /// of unfinished multipart uploads.
    pub fn keys(&self) -> anyhow::Result<BTreeSet<String>> {
        /// Go's `fs.ModeDir`.
        const DIRECTORY: u64 = 1 << 31;
        let root = format!("/buckets/{BUCKET}/");
        let mut dirs = vec![root.clone()];
        let mut keys = BTreeSet::new();
        while let Some(dir) = dirs.pop() {
            let escape = |byte| if byte == b'/' { "/".to_owned() } else { format!("%{byte:02X}") };
            let escaped: String = dir.bytes().map(escape).collect();
            let (status, body) = request("GET", self.port + 2, &format!("{escaped}?limit=1000000"))?;
            // The directory may have been removed since it was listed.
            if status == 404 {
                continue;
            }
            let listing: Value = serde_json::from_str(&body).with_context(|| format!("{dir}: {body}"))?;
            for entry in listing["Entries"].as_array().into_iter().flatten() {
                let path = entry["FullPath"].as_str().context("an entry has no path")?;
                if entry["Mode"].as_u64().is_some_and(|mode| mode & DIRECTORY != 0) {
                    dirs.push(format!("{path}/"));
                } else {
                    keys.extend(path.strip_prefix(&root).map(str::to_owned));
                }
            }
        }
        Ok(keys)
    }

    /// Creates the bucket. Errors: a service is not ready yet.
    fn prepare(&self) -> anyhow::Result<()> {
        request("GET", self.port, "/")?;
        let (status, body) = request("POST", self.port + 2, &format!("/buckets/{BUCKET}/"))?;
        ensure!(matches!(status, 201 | 409), "cannot create the bucket: {status} {body}");
        // This creates the bucket's first volumes, which would delay the first write.
        let (status, body) = request("GET", self.port + 4, &format!("/dir/assign?collection={BUCKET}"))?;
        ensure!(status == 200, "no volume is writable: {status} {body}");
        Ok(())
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        // No option moves these sockets.
        for (service, port) in SERVICES.into_iter().zip((self.port + 1..).step_by(2)) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock"));
        }
    }
}

/// Returns the first of [`PORT_COUNT`] free ports. They are below Linux's ephemeral range, so that no
/// outgoing connection takes one before the server binds it.
fn free_ports() -> u16 {
    const FIRST: u16 = 12_000;
    const BLOCK_COUNT: u32 = 500;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let block =
            (std::process::id() % BLOCK_COUNT * 37 + NEXT.fetch_add(1, Ordering::Relaxed)) % BLOCK_COUNT;
        let first = FIRST + block as u16 * PORT_COUNT;
        if (first..first + PORT_COUNT).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return first;
        }
    }
}

/// Sends a request without a body, and returns the status and the body of the response.
fn request(method: &str, port: u16, path: &str) -> anyhow::Result<(u16, String)> {
    let config =
        Agent::config_builder().http_status_as_error(false).proxy(None).timeout_global(Some(TIMEOUT));
    let request = Request::builder().method(method).uri(format!("http://127.0.0.1:{port}{path}"));
    let mut response =
        config.build().new_agent().run(request.header("Accept", "application/json").body("")?)?;
    Ok((response.status().as_u16(), response.body_mut().with_config().read_to_string()?))
}
