//! `ottla mirror`: checks, starts, pauses, verifies and promotes the mirrors of other clusters.

mod promote;
mod schemas;
mod start;
mod status;
mod verify;

use std::process::ExitCode;

use anyhow::bail;
use ottla_metadata::config::mirrors::validate_name;
use ottla_operations::mirror::{Control, select};
use ottla_reports::Cluster;
use ottla_reports::format::counted;
use ottla_reports::mirrors::{Mirror, Status};
use serde_json::json;

use self::schemas::Ending;
use super::lookup;
use super::output::{print, print_json};
use crate::cli::{Confirmation, MirrorArgs, MirrorCommand, MirrorTopics, Span};

/// Runs `ottla mirror`.
pub async fn run(args: MirrorArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let is_json = args.output.json;
    let cluster = &Cluster::new(client.clone());

    // Each subcommand returns `false` if it has printed a problem, which makes the exit code a failure.
    let running = async {
        match &args.command {
            MirrorCommand::Check { name, selection } => {
                start::check(&control(cluster, name)?, selection, is_json).await
            }
            MirrorCommand::Start(options) => {
                start::start(&control(cluster, &options.name)?, options, is_json).await
            }
            MirrorCommand::Status { name, partitions, wait } => {
                status::run(cluster, name.as_deref(), *partitions, wait.map(Span::duration), is_json).await
            }
            MirrorCommand::Pause(topics) => set_state(cluster, topics, None, is_json).await,
            MirrorCommand::Resume { topics, skip_gap } => {
                set_state(cluster, topics, Some(*skip_gap), is_json).await
            }
            MirrorCommand::AcceptRetention { topics, confirmation } => {
                accept_retention(cluster, topics, *confirmation, is_json).await
            }
            MirrorCommand::Verify(topics) => verify::run(cluster, topics, is_json).await,
            MirrorCommand::Delete { topics, confirmation } => {
                delete(cluster, topics, *confirmation, is_json).await
            }
            MirrorCommand::Promote(options) => promote::run(cluster, options, is_json).await,
        }
    };

    let result = running.await;
    super::close(&client).await;
    result.map(|is_sound| if is_sound { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn control<'a>(cluster: &'a Cluster, name: &'a str) -> anyhow::Result<Control<'a>> {
    validate_name(name).map_err(anyhow::Error::msg)?;
    Ok(Control { cluster, name })
}

/// Returns the mirror `name`. Errors: it is not started.
async fn load(cluster: &Cluster, name: &str) -> anyhow::Result<Mirror> {
    let mut all = ottla_operations::mirror::load(cluster).await?.mirrors;
    match all.iter().position(|mirror| mirror.name == name) {
        Some(index) => Ok(all.swap_remove(index)),
        None => Err(lookup::unknown(
            "mirror",
            name,
            all.into_iter().map(|mirror| mirror.name).collect::<Vec<_>>(),
        )),
    }
}

/// Returns the mirror `name`, for a command that acts on its topics.
///
/// Errors: it is not started, or has topics that are hidden from the user. The command would miss those.
async fn load_whole(cluster: &Cluster, name: &str) -> anyhow::Result<Mirror> {
    let mirror = load(cluster, name).await?;
    if let Some(problem) = mirror.hidden_topics_problem() {
        bail!("{problem}\n  Grant it with `ottla acl add USER --topic '*' --operation describe`.");
    }
    Ok(mirror)
}

/// Pauses topics, or resumes them if `skips_gap` is given.
async fn set_state(
    cluster: &Cluster,
    MirrorTopics { name, topic }: &MirrorTopics,
    skips_gap: Option<bool>,
    is_json: bool,
) -> anyhow::Result<bool> {
    let mirror = load_whole(cluster, name).await?;
    let control = control(cluster, name)?;
    let mut topics = select(&mirror, topic.as_deref())?;
    topics.retain(|topic| topic.status != Status::Stopping);

    let done = match skips_gap {
        None => control.pause(&topics).await.map(|()| "paused")?,
        Some(skips_gap) => control.resume(&topics, skips_gap).await.map(|()| "resumed")?,
    };

    if is_json {
        print_json(&json!({ done: topics.iter().map(|topic| &topic.name).collect::<Vec<_>>() }))?;
    } else {
        print(&format!("{done} {} of the mirror {name}\n", counted(topics.len(), "topic")))?;
    }
    Ok(true)
}

async fn accept_retention(
    cluster: &Cluster,
    MirrorTopics { name, topic }: &MirrorTopics,
    confirmation: Confirmation,
    is_json: bool,
) -> anyhow::Result<bool> {
    let mirror = load_whole(cluster, name).await?;
    let pattern = topic.as_deref();
    let names: Vec<_> = select(&mirror, pattern)?.into_iter().map(|topic| &topic.name).collect();
    let subject = format!("{} of the mirror {name}", counted(names.len(), "topic"));

    confirmation.confirm(&format!("Give {subject} the source's retention? That can delete records."))?;
    if !confirmation.mode.is_dry_run {
        control(cluster, name)?.accept_retention(&mirror, pattern).await?;
    }

    if is_json {
        print_json(&json!({ "accepted": names }))?;
    } else {
        let done = confirmation.mode.select("gave", "would give");
        print(&format!("{done} {subject} the source's retention\n"))?;
    }
    confirmation.mode.finish();
    Ok(true)
}

async fn delete(
    cluster: &Cluster,
    MirrorTopics { name, topic }: &MirrorTopics,
    confirmation: Confirmation,
    is_json: bool,
) -> anyhow::Result<bool> {
    let mirror = load_whole(cluster, name).await?;
    let pattern = topic.as_deref();
    let names: Vec<_> = select(&mirror, pattern)?.into_iter().map(|topic| &topic.name).collect();
    let subject = match (pattern, counted(names.len(), "topic")) {
        (Some(_), count) => format!("{count} of the mirror {name}"),
        (None, count) => format!("the mirror {name} and its {count}"),
    };

    confirmation.confirm(&format!("Delete {subject}? Records that the source no longer has are lost."))?;
    if !confirmation.mode.is_dry_run {
        control(cluster, name)?.delete(&mirror, pattern).await?;
        if pattern.is_none() {
            schemas::end_import(cluster, &mirror, Ending::Unchecked).await?;
        }
    }

    if is_json {
        print_json(&json!({ "deleted": names }))?;
    } else {
        print(&format!("{} {subject}\n", confirmation.mode.select("deleted", "would delete")))?;
        print(
            &"note: any group configs, ACLs and imported schemas that have followed stay in this cluster\n",
        )?;
    }
    confirmation.mode.finish();
    Ok(true)
}

/// Prints lines, which may quote the source.
fn print_lines(prefix: &str, lines: &[String]) -> std::io::Result<()> {
    lines.iter().try_for_each(|line| print(&format!("{prefix}{line}\n")))
}
