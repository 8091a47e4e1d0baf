//! The offsets of topics in the trash. The topic `t` has the id 116; `TRASH` stands for its entry's name.

use ottla_metadata::trash::name_of;
use ottla_protocol::types::{TopicId, Uuid};

use super::scenario::World;

#[track_caller]
fn check(scenario: &str) {
    super::scenario::check(&scenario.replace("TRASH", &name_of(TopicId(Uuid::from_u128(116)))));
}

#[test]
fn offsets_are_hidden_in_the_trash_and_come_back() {
    check(
        r"
        config retention=1m check=1m
        topics t=1              =>
        commit t-0=5 id=116     => writes g t-0=5; commit t-0=5: ok
        trash t                 =>
        fetch t-0               => writes g TRASH-0=5; writes g t-0 gone; fetch t-0: t-0=-1
        fetch all               => fetch all: nothing
        after 5m                =>
        restart                 =>
        restore id=116          =>
        fetch t-0               => writes g t-0=5; writes g TRASH-0 gone; fetch t-0: t-0=5
    ",
    );
}

#[test]
fn commit_for_a_new_topic_of_the_name_follows_the_move_of_an_uncommitted_offset() {
    check(
        r"
        topics t=1              =>
        log slow                =>
        commit t-0=5 id=116     => writes g t-0=5
        trash t                 =>
        commit t-0=1 id=7       => writes g TRASH-0=5; writes g t-0 gone; writes g t-0=1
        log commits             => commit t-0=5: ok; commit t-0=1: ok
        fetch all               => fetch all: t-0=1
    ",
    );
}

#[test]
fn commit_that_a_deletion_has_overtaken_is_rejected() {
    check(
        r"
        topics t=1              =>
        trash t                 =>
        commit t-0=6 id=116     => commit t-0=6: UNKNOWN_TOPIC_OR_PARTITION
        txn t-0=6 pid=1         => txn t-0=6: UNKNOWN_TOPIC_OR_PARTITION
    ",
    );
}

#[test]
fn offset_of_a_transaction_that_commits_after_the_deletion_is_kept() {
    check(
        r"
        topics t=1              =>
        commit t-0=5 id=116     => writes g t-0=5; commit t-0=5: ok
        txn t-0=6 pid=1         => writes pid 1 g t-0=6; txn t-0=6: ok
        trash t                 =>
        fetch t-0               => writes g TRASH-0=5; fetch t-0: t-0=-1
        marker pid=1 commit     => writes pid 1 commit; marker commit: ok
        fetch t-0               => writes g TRASH-0=6; writes g t-0 gone; fetch t-0: t-0=-1
        restore id=116          =>
        fetch t-0 stable        => writes g t-0=6; writes g TRASH-0 gone; fetch t-0: t-0=6
    ",
    );
}

#[test]
fn purge_deletes_only_the_offsets_in_the_trash() {
    check(
        r"
        topics t=1                  =>
        commit t-0=5 id=116         => writes g t-0=5; commit t-0=5: ok
        trash t                     =>
        commit t-0=1 id=7           => writes g TRASH-0=5; writes g t-0 gone; writes g t-0=1; commit t-0=1: ok
        topic-deleted TRASH id=116  => writes g TRASH-0 gone
        fetch all                   => fetch all: t-0=1
    ",
    );
}

#[test]
fn member_of_a_group_without_offsets_cannot_commit_its_position_in_a_replaced_topic() {
    let mut world = World::new();
    let mut run = |command: &str| world.run(command).join("; ");
    for command in ["config delay=0s", "topics t=1", "trash t", "recreate t id=7", "join a v3", "after 1s"] {
        run(command);
    }
    run("sync a1 gen=1 a1=x");

    run("trash t");
    run("restore id=116");
    let rejected = run("commit t-0=2 id=116 gen=1 member=a1");
    assert!(rejected.contains("commit t-0=2: UNKNOWN_MEMBER_ID"), "{rejected}");
}

#[test]
fn member_cannot_commit_its_position_in_a_replaced_topic() {
    for (join, generation) in [("join a v3", "gen=1 member=a1"), ("beat a epoch=0", "gen=2 member=a")] {
        let mut world = World::new();
        let mut run = |command: &str| world.run(command).join("; ");
        for command in
            ["config delay=0s", "topics t=1", "commit t-0=5 id=116", "trash t", "recreate t id=7", join]
        {
            run(command);
        }
        run("after 1s");
        run("sync a1 gen=1 a1=x");
        let accepted = run(&format!("commit t-0=1 id=7 {generation}"));
        assert!(accepted.contains("commit t-0=1: ok"), "{join}: {accepted}");

        run("trash t");
        run("restore id=116");
        let rejected = run(&format!("commit t-0=2 id=116 {generation}"));
        assert!(rejected.contains("commit t-0=2: UNKNOWN_MEMBER_ID"), "{rejected}");
        assert_eq!(run("fetch t-0"), "fetch t-0: t-0=5");
    }
}
