//! `ottla support-bundle`: writes the state of all nodes to one archive.
//!
//! It is an ordinary client, so the nodes authorize each part. It reads no local file, and sends no request
//! that returns records.

mod parts;
mod redaction;

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use ottla_client::Client;
use ottla_reports::format::plural;
use serde::Serialize;
use serde_json::json;

use self::parts::Part;
use super::output::{print, print_json};
use super::terminal::printable;
use crate::cli::SupportBundleOptions;

/// Maximum number of nodes that are read at once. Their parts are in memory until they are written.
const CONCURRENT_NODES_MAX: usize = 16;

/// The table of contents of an archive.
#[derive(Serialize)]
struct Manifest {
    created_at: String,
    /// The version of this command. Each node reports its own.
    version: &'static str,
    cluster_id: String,
    files: Vec<String>,
    missing: Vec<Missing>,
}

/// A file or a directory that could not be collected.
#[derive(Serialize)]
struct Missing {
    path: String,
    reason: String,
}

/// Runs `ottla support-bundle`. The exit code is 1 if a part is missing.
pub async fn run(options: SupportBundleOptions) -> anyhow::Result<ExitCode> {
    let now = Timestamp::now();
    let name = format!("ottla-support-{}", now.strftime("%Y%m%d-%H%M%S"));
    let path = options.file.unwrap_or_else(|| format!("{name}.tar.gz").into());
    let is_piped = path == Path::new("-");
    ensure!(
        !(is_piped && options.output.json),
        "--json cannot be used if the archive goes to standard output"
    );
    ensure!(!(is_piped && io::stdout().is_terminal()), "the archive is binary: redirect it, or name a file");

    let client = super::connect(&options.cluster, super::BRIEF_WAIT).await?;
    let out: Box<dyn Write> = if is_piped { Box::new(io::stdout()) } else { Box::new(create(&path)?) };
    let archive = Archive { tar: tar::Builder::new(GzEncoder::new(out, Compression::default())), name, now };
    let written = tokio::select! {
        written = collect(&client, archive) => written,
        Ok(()) = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
    };

    if written.is_err() && !is_piped {
        // A truncated archive could be mistaken for a complete one.
        drop(fs::remove_file(&path));
    }
    let manifest = written.with_context(|| format!("cannot write {}", path.display()))?;

    let gaps = match manifest.missing.len() {
        0 => String::new(),
        count => format!("; {} could not be collected", plural(count, "part")),
    };
    let files = plural(manifest.files.len(), "file");
    if options.output.json {
        let mut json = json!(manifest);
        json["path"] = path.display().to_string().into();
        print_json(&json)?;
    } else if is_piped {
        eprintln!("wrote {files}{gaps}");
    } else {
        print(&format_args!("wrote {} with {files}{gaps}\n", path.display()))?;
    }
    Ok(if manifest.missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn create(path: &Path) -> anyhow::Result<File> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            anyhow!("{} already exists\n  Name another file, or remove it.", path.display())
        }
        _ => anyhow!("cannot create {}: {error}", path.display()),
    })
}

/// Reads the cluster and its nodes concurrently, so that unresponsive ones cost one timeout in total.
async fn collect(client: &Client, mut archive: Archive) -> anyhow::Result<Manifest> {
    let (cluster, nodes) = parts::find_nodes(client).await?;
    eprintln!(
        "collecting from {} of cluster {}",
        plural(nodes.len(), "node"),
        printable(&cluster.cluster_id)
    );

    let mut manifest = Manifest {
        created_at: format!("{:.0}", archive.now),
        version: env!("CARGO_PKG_VERSION"),
        cluster_id: cluster.cluster_id.clone(),
        files: Vec::new(),
        missing: Vec::new(),
    };

    // Each source yields a directory of the archive and its parts. They are written in the order of arrival.
    let of_cluster = parts::of_cluster(client, &cluster).map(|parts| ("cluster".to_owned(), Ok(parts)));
    let of_nodes = nodes.iter().map(|node| {
        parts::of_node(client, node).map(|parts| (format!("node-{}", node.id), parts)).boxed_local()
    });
    let sources = std::iter::once(of_cluster.boxed_local()).chain(of_nodes);
    let mut results = stream::iter(sources).buffer_unordered(CONCURRENT_NODES_MAX);

    let mut done_count = 0;
    let total_count = nodes.len() + 1;
    while let Some((dir, parts)) = results.next().await {
        let file_count = manifest.files.len();
        let missing_count = manifest.missing.len();

        // If a node is unreachable, its whole directory is listed as missing.
        let parts = parts.unwrap_or_else(|error| vec![Part { name: "", content: Err(error) }]);
        for Part { name, content } in parts {
            let path = format!("{dir}/{name}");
            match content {
                Ok(text) => {
                    archive.add(&path, &text)?;
                    manifest.files.push(path);
                }
                Err(error) => {
                    manifest.missing.push(Missing { path, reason: redaction::text(&error.to_string()) })
                }
            }
        }

        done_count += 1;
        eprintln!(
            "[{done_count}/{total_count}] {dir}: {}",
            plural(manifest.files.len() - file_count, "file")
        );
        for Missing { path, reason } in &manifest.missing[missing_count..] {
            eprintln!("  missing {path}: {}", printable(reason));
        }
    }

    manifest.files.sort();
    archive.add("manifest.json", &format!("{:#}\n", json!(manifest)))?;
    archive.tar.into_inner()?.finish()?.flush()?;
    Ok(manifest)
}

struct Archive {
    tar: tar::Builder<GzEncoder<Box<dyn Write>>>,
    /// The directory that contains all files.
    name: String,
    now: Timestamp,
}

impl Archive {
    fn add(&mut self, path: &str, text: &str) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.now.as_second().unsigned_abs());
        self.tar.append_data(&mut header, format!("{}/{path}", self.name), text.as_bytes())
    }
}
