//! Tests of the causes of rebalances, and of snapshots.

use ottla_coordinator::group::{GroupSnapshot, RebalanceEvent};

use super::scenario::World;

/// Runs each `command => events` line, and compares only the rebalance events. Returns the world at the end.
#[track_caller]
fn check(scenario: &str) -> World {
    let mut world = World::new();
    for line in scenario.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, expected) = line.split_once("=>").unwrap_or((line, ""));
        world.run(command.trim());
        let events = std::iter::from_fn(|| world.coordinator()?.poll_rebalance());
        let events: Vec<_> = events.map(|(_, event)| show(&event)).collect();
        assert_eq!(events.join("; "), expected.trim(), "after `{}`", command.trim());
    }
    world
}

fn show(event: &RebalanceEvent) -> String {
    let client = event.member.as_ref().map_or("-", |member| &member.client_id);
    let reason = event.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    format!("{} {client}: {}{reason}", event.epoch, event.cause.text())
}

/// Returns the pages of a snapshot.
fn pages(world: &mut World, work: usize) -> Vec<Vec<GroupSnapshot>> {
    let mut pages = Vec::new();
    let mut cursor = None;
    loop {
        let mut page = Vec::new();
        cursor = world.coordinator().unwrap().snapshot(cursor, &mut { work }, &mut page);
        pages.push(page);
        if cursor.is_none() {
            return pages;
        }
    }
}

#[test]
fn classic_group_reports_joins_rejoins_and_leaves_with_the_clients_reason() {
    check(
        r"
        join a v3                               => 1 a: member joined
        join b v3                               => 1 b: member joined
        after 6s
        sync a1 gen=1
        join b id=b1 protocols=range:t+u        => 2 b: subscription changed
        join a id=a1
        sync a1 gen=2
        join b id=b1 protocols=range:t+u owned=t:0 reason=revoked => 3 b: member rejoined (revoked)
        leave a1 reason=poll_timeout_has_expired => 3 a: member exceeded max.poll.interval.ms (poll timeout has expired)
        leave b1 reason=closed                  => 4 b: member left (closed)
        restart
    ",
    );
}

#[test]
fn classic_group_reports_each_kind_of_timeout() {
    check(
        r"
        config delay=0s
        join a v3 session=100s rebalance=20s    => 1 a: member joined
        after 1s
        after 20s                               => 2 a: SyncGroup timed out
        join b v3 session=100s rebalance=20s    => 3 b: member joined
        after 1s
        sync b1 gen=3
        join c v3 rebalance=20s                 => 4 c: member joined
        after 20s                               => 4 b: rebalance timed out
        sync c1 gen=4
        after 10s                               => 5 c: session timed out
    ",
    );
}

#[test]
fn replaced_static_member_is_reported_but_not_counted_as_rebalance() {
    let mut world = check(
        r"
        join a instance=i                       => 1 a: member joined
        after 3s
        sync i1 gen=1 instance=i
        join b instance=i                       => 1 b: static member replaced
    ",
    );
    let history = pages(&mut world, 100)[0][0].rebalances.clone().unwrap();
    assert_eq!((history.count, history.events.len()), (1, 2));
}

#[test]
fn consumer_group_reports_its_causes_and_replay_reports_none() {
    check(
        r"
        topics t=2 u=1
        beat a epoch=0 topics=t timeout=20s     => 2 a: member joined
        beat a epoch=2
        after 1s
        beat b epoch=0 topics=t instance=i      => 3 b: member joined
        beat a epoch=2
        after 20s                               => 4 a: rebalance timed out
        beat b epoch=3 instance=i topics=t+u    => 5 b: subscription changed
        beat b epoch=-2 instance=i
        beat c epoch=0 instance=i topics=t+u    => 5 c: static member replaced
        topics t=3
        beat c epoch=5 instance=i               => 6 -: topic metadata changed
        restart
        after 45s                               => 7 c: session timed out
        beat d epoch=0 topics=t                 => 8 d: member joined
        beat d epoch=-1                         => 9 d: member left
    ",
    );
}

#[test]
fn rejected_join_of_consumer_group_is_not_reported() {
    check(
        r"
        topics t=2
        log hold
        beat a epoch=0 topics=t
        log fails NOT_ENOUGH_REPLICAS
        beat b epoch=0 topics=t
        log takes
        log commits                             => 2 b: member joined
    ",
    );
}

#[test]
fn share_and_streams_groups_report_their_causes() {
    check(
        r"
        topics t=2 u=1
        share-beat a epoch=0                    => 2 a: member joined
        states
        after 1s
        share-beat a epoch=2                    => 3 -: share partitions initialized
        share-beat a epoch=3 topics=t+u         => 4 a: subscription changed
        share-beat b epoch=0                    => 5 b: member joined
        share-beat b epoch=-1                   => 6 b: member left
        after 45s                               => 7 a: session timed out
    ",
    );
    check(
        r"
        config streams_delay=0s
        topics in=2
        stream a epoch=0                        => 2 a: member joined
        topics in=3
        stream a epoch=2                        => 3 -: topic metadata changed
        stream b epoch=0                        => 4 b: member joined
        stream b epoch=-1                       => 5 b: member left
        after 45s                               => 6 a: session timed out
    ",
    );
}

#[test]
fn history_is_bounded_for_each_group_and_in_total_and_ends_with_its_group() {
    let mut world = check("topics t=1");
    let mut cycle = |group: usize| {
        for _ in 0..20 {
            world.run(&format!("beat a epoch=0 topics=t group=g{group:02}"));
            world.run(&format!("beat a epoch=-1 group=g{group:02}"));
        }
    };
    (0..34).for_each(&mut cycle);
    world.run("delete g33");
    world.run("commit t-0=1 group=g33");
    let histories = pages(&mut world, 10_000).concat().into_iter().map(|group| group.rebalances);
    let sizes: Vec<_> = histories.map(|it| it.map(|history| (history.count, history.events.len()))).collect();
    assert_eq!(sizes, [vec![Some((40, 0)); 2], vec![Some((40, 32)); 31], vec![None]].concat());
}

#[test]
fn pages_of_any_size_have_each_member_and_offset_once() {
    let mut world = check("topics t=30 u=30");
    for index in 0..30 {
        world.run(&format!("commit t-{index}={index} u-{index}=7 group=large"));
        world.run(&format!("beat m{index} epoch=0 topics=t group=crowd"));
    }
    world.run("commit t-0=1 group=small");
    let contents = |pages: Vec<Vec<GroupSnapshot>>| {
        let groups = pages.concat();
        let members = groups.iter().flat_map(|group| group.members.iter().map(|it| it.label.id.to_string()));
        let offsets = groups.iter().flat_map(|group| {
            group.offsets.iter().map(|it| format!("{} {}-{}={}", group.id, it.topic, it.partition, it.offset))
        });
        members.chain(offsets).collect::<Vec<_>>()
    };
    let whole = contents(pages(&mut world, 10_000));
    assert_eq!(whole.len(), 30 + 60 + 1);
    for work in [1, 7, 20, 45] {
        let pages = pages(&mut world, work);
        let size = |page: &[GroupSnapshot]| -> usize {
            page.iter().map(|group| group.members.len() + group.offsets.len()).sum()
        };
        assert!(pages.iter().all(|page| size(page) <= work), "a page exceeds {work}");
        assert_eq!(contents(pages), whole, "pages of {work}");
    }
}

#[test]
fn static_members_of_all_kinds_have_their_instance_id() {
    let mut world = World::new();
    world.run("topics t=1 in=1");
    world.run("join a instance=i group=classic");
    world.run("beat b epoch=0 instance=j group=consumer");
    world.run("stream c epoch=0 instance=k group=streams");

    let groups = pages(&mut world, 1_000).concat();
    let instance_ids: Vec<_> =
        groups.iter().map(|group| group.members[0].label.instance_id.as_deref()).collect();
    assert_eq!(instance_ids, [Some("i"), Some("j"), Some("k")]);
}

#[test]
fn assignments_of_all_kinds_expand_to_partitions() {
    let mut world = World::new();
    let commands = "config streams_delay=0s delay=0s; topics t=2 in=2; beat a epoch=0 topics=t \
        group=consumer; stream a epoch=0 group=streams; share-beat a epoch=0 group=share; states; after 1s; \
        share-beat a epoch=2 group=share; join c v3 group=classic; after 1s; sync c1 gen=1 c1=consumer:t:1 \
        group=classic";
    commands.split("; ").for_each(|command| drop(world.run(command)));
    let image = world.image();
    let shown = pages(&mut world, 1_000).concat().into_iter().map(|group| {
        let mut text = format!("{} {} {}", group.kind, group.state, group.members[0].label.host);
        let assignment = group.members[0].assignment.as_ref().unwrap();
        assignment.for_each(&image, &mut |topic, index| text += &format!(" {}-{index}", topic.name));
        text
    });
    let expected = [
        "classic Stable 127.0.0.1 t-1",
        "consumer Stable 127.0.0.1 t-0 t-1",
        "share Stable 127.0.0.1 t-0 t-1",
        "streams Stable 127.0.0.1 in-0 in-1",
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
}
