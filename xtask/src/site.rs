//! `cargo xtask site`: builds the guide and the reference as a website with mdBook, and checks the links.
//!
//! The pages are written for a repository browser, so they link to any file of the checkout. mdBook therefore
//! gets a copy of the pages that `docs/SUMMARY.md` lists, in the checkout's layout. In that copy, a link to a
//! file that is not part of the site leads to the repository.

use std::collections::BTreeSet;
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::docs::COMMANDS_PAGE;
use crate::{conda, optimized, root};

const SUMMARY: &str = "docs/SUMMARY.md";
/// The directories of which every page must be in [`SUMMARY`].
const COMPLETE_DIRS: &[&str] = &["docs/guide", "docs/reference"];
/// The Markdown files whose links are checked. The patterns leave out build outputs and downloads.
const DOCUMENTS: &[&str] =
    &["*.md", "docs/**/*.md", "bench/*.md", "compat/*.md", "deploy/*.md", "examples/*.md", "examples/*/*.md"];
const IMAGE_EXTENSIONS: &[&str] = &[".png", ".svg"];
/// The text before the target of a Markdown link and of an HTML image, and the character after it.
const LINK_DELIMITERS: [(&str, char); 2] = [("](", ')'), ("src=\"", '"')];

/// Options of `cargo xtask site`.
#[derive(clap::Args)]
pub struct Options {
    /// Prefix of the links to files outside the site, such as `https://HOST/OWNER/REPOSITORY/blob/TAG`
    /// (default: this checkout).
    #[arg(long, value_name = "URL")]
    source_url: Option<String>,
    /// An `ottla` binary, whose help becomes the command reference (default: only the index of the commands,
    /// which needs no build).
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

/// Writes the site to `target/site`, and prints the path of its first page.
///
/// Errors: a tool cannot be installed, a page is missing from the summary, or a link is broken.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let mdbook = conda::install("mdbook", "0.5.2")?;
    let lychee = conda::install("lychee", "0.23.0")?;
    let check_links = |dir: &Path, patterns: &[&str]| {
        let mut command = Command::new(&lychee);
        command.args(["--offline", "--include-fragments", "--no-progress"]).args(patterns).current_dir(dir);
        // lychee takes text such as `NAME://host:port` for the name of a file.
        command.args(["--exclude", "^file://.*:/"]);
        ensure!(command.status()?.success(), "there are broken links in {}", dir.display());
        Ok(())
    };

    check_links(&root(), DOCUMENTS)?;

    let book = tempfile::tempdir()?;
    let source_url = options.source_url.clone().unwrap_or_else(|| format!("file://{}", root().display()));
    stage(&root(), &book.path().join("src"), source_url.trim_end_matches('/'))?;
    if let Some(binary) = &options.binary {
        write(&book.path().join("src").join(COMMANDS_PAGE), full_command_reference(binary)?)?;
    }
    copy(&root().join("docs/book.toml"), &book.path().join("book.toml"))?;
    copy(&root().join("docs/book.css"), &book.path().join("book.css"))?;
    copy(&root().join("crates/console/assets/logo.svg"), &book.path().join("theme/favicon.svg"))?;

    let site = path::absolute(optimized::target_dir().join("site"))?;
    let status = Command::new(mdbook).arg("build").arg(book.path()).arg("--dest-dir").arg(&site).status()?;
    ensure!(status.success(), "mdBook failed");

    // mdBook derives anchors by its own rules, and `stage` rewrites only inline links.
    check_links(&site, &["**/*.html"])?;
    println!("{}", site.join("index.html").display());
    Ok(())
}

/// Returns the page with the help of every command. Errors: `binary` failed.
fn full_command_reference(binary: &Path) -> anyhow::Result<Vec<u8>> {
    let output = Command::new(binary).args(["reference", "--full"]).output();
    let output = output.with_context(|| format!("cannot run {}", binary.display()))?;
    ensure!(output.status.success(), "`ottla reference` failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// Writes the summary, its pages and their images from the checkout `root` to `staging`.
fn stage(root: &Path, staging: &Path, source_url: &str) -> anyhow::Result<()> {
    let read =
        |path: &str| fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"));

    let mut pages = BTreeSet::new();
    let summary = map_links(&read(SUMMARY)?, |target| {
        let page = resolve(SUMMARY, target)?;
        pages.insert(page.clone());
        Some(staged_name(&page))
    });

    for dir in COMPLETE_DIRS {
        ensure_listed(root, dir, &pages)?;
    }
    write(&staging.join("SUMMARY.md"), &summary)?;

    let mut images = BTreeSet::new();
    for page in &pages {
        let text = read(page)?;
        ensure!(!text.contains("```mermaid"), "{page}: the site cannot show Mermaid; use an SVG file");

        // A link to an image stays, and the image is copied. A link to another page of the site gets that
        // page's staged name. A link to any other file leads to the repository.
        let text = map_links(&text, |target| {
            let (file, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
            // URLs, and code that only looks like a link, name no file.
            let path = resolve(page, file).filter(|path| !file.is_empty() && root.join(path).exists())?;

            if IMAGE_EXTENSIONS.iter().any(|extension| path.ends_with(extension)) {
                images.insert(path);
                return None;
            }

            let prefix =
                if pages.contains(&path) { staged_name(file) } else { format!("{source_url}/{path}") };
            Some(prefix + anchor)
        });
        write(&staging.join(staged_name(page)), &text)?;
    }

    images.iter().try_for_each(|image| copy(&root.join(image), &staging.join(image)))
}

/// Errors: a Markdown file below `dir` is not among `pages`.
fn ensure_listed(root: &Path, dir: &str, pages: &BTreeSet<String>) -> anyhow::Result<()> {
    for entry in fs::read_dir(root.join(dir))? {
        let entry = entry?;
        let path = format!("{dir}/{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            ensure_listed(root, &path, pages)?;
        }
        ensure!(!path.ends_with(".md") || pages.contains(&path), "{path} is not in {SUMMARY}: add it there");
    }
    Ok(())
}

/// Returns `text` with each link's target replaced by the result of `map`, unless that is `None`.
fn map_links(text: &str, mut map: impl FnMut(&str) -> Option<String>) -> String {
    LINK_DELIMITERS.iter().fold(text.to_owned(), |text, &(opening, closing)| {
        let mut parts = text.split(opening);
        let mut mapped = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (target, rest) = part.split_at(part.find(closing).unwrap_or(part.len()));
            mapped.extend([opening, map(target).as_deref().unwrap_or(target), rest]);
        }
        mapped
    })
}

/// Returns the path from the root of the checkout to the `target` of a link in `page`, or `None` if it is
/// outside the checkout.
fn resolve(page: &str, target: &str) -> Option<String> {
    let mut parts: Vec<_> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// Renames a README to the index of its directory. mdBook can do that too, but does not update the links.
fn staged_name(path: &str) -> String {
    path.strip_suffix("README.md").map_or_else(|| path.to_owned(), |dir| format!("{dir}index.md"))
}

fn copy(source: &Path, target: &Path) -> anyhow::Result<()> {
    write(target, fs::read(source).with_context(|| format!("cannot read {}", source.display()))?)
}

fn write(path: &Path, contents: impl AsRef<[u8]>) -> anyhow::Result<()> {
    path.parent().map(fs::create_dir_all).transpose()?;
    fs::write(path, contents).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stages a small checkout in which `docs/guide/README.md` has `text`, and returns the staged files.
    fn staged(text: &str, other_file: &str) -> anyhow::Result<tempfile::TempDir> {
        let root = tempfile::tempdir()?;
        let staging = tempfile::tempdir()?;
        let summary = "[A](../README.md)\n- [B](guide/README.md)\n- [C](reference/c.md)\n";
        write(&root.path().join(SUMMARY), summary)?;
        write(&root.path().join("docs/guide/README.md"), text)?;
        for path in ["README.md", "docs/reference/c.md", "docs/guide/a.svg", "bench/b.png", other_file] {
            write(&root.path().join(path), "")?;
        }
        stage(root.path(), staging.path(), "https://host/tag").map(|()| staging)
    }

    #[test]
    fn links_lead_to_the_site_if_it_has_the_file_and_otherwise_to_the_repository() {
        let unchanged = "[a](../reference/c.md#x) [b](#y) [c](https://d/e.md) ![f](a.svg) `g[0](h)` \
                         <img src=\"../../bench/b.png\">";
        let text =
            format!("{unchanged} [i](../../README.md#z) [j](../../deploy/README.md#k) [l](../../deploy/)");
        let staging = staged(&text, "deploy/README.md").unwrap();
        let read = |path| fs::read_to_string(staging.path().join(path)).unwrap();
        assert_eq!(
            read("docs/guide/index.md"),
            format!(
                "{unchanged} [i](../../index.md#z) [j](https://host/tag/deploy/README.md#k) \
                 [l](https://host/tag/deploy)"
            )
        );
        assert_eq!(
            read("SUMMARY.md"),
            "[A](index.md)\n- [B](docs/guide/index.md)\n- [C](docs/reference/c.md)\n"
        );
        assert_eq!(["docs/guide/a.svg", "bench/b.png"].map(read), ["", ""]);
    }

    #[test]
    fn page_that_is_missing_from_the_summary_is_an_error() {
        let error = staged("", "docs/guide/deep/new.md").unwrap_err();
        assert_eq!(error.to_string(), "docs/guide/deep/new.md is not in docs/SUMMARY.md: add it there");
    }
}
