//! Scenario tests of streams groups. See `streams_text` for the syntax of heartbeats and topologies.

use super::scenario::check;

#[test]
fn first_assignment_waits_for_initial_delay() {
    check(
        r"
        topics in=2                 =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a @1 has nothing
                                    => stream a: epoch 1 has nothing status 5
        after 1s                    =>
        stream b epoch=0            => writes b in b; writes g epoch 3; writes b @1 has nothing
                                    => stream b: epoch 1 has nothing status 5
        streams g                   => streams g: g Assigning 1/3 (a @1 nothing, b @1 nothing)
        after 2s                    => writes a wants 0:0; writes b wants 0:1; writes target epoch 3
        stream a epoch=1            => writes a @3 has 0:0; stream a: epoch 3 has 0:0
        stream b epoch=1            => writes b @3 has 0:1; stream b: epoch 3 has 0:1
        streams g                   => streams g: g Stable 3/3 (a @3 0:0, b @3 0:1)
        list                        => list: g Stable streams streams
    ",
    );
}

#[test]
fn task_moves_after_owner_revokes_it() {
    check(
        r"
        config streams_delay=0s
        topics in=2                 =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a wants 0:0,1
                                    => writes target epoch 2; writes a @2 has 0:0,1; stream a: epoch 2 has 0:0,1
        after 1s                    =>
        stream b epoch=0            => writes b in b; writes g epoch 3; writes a wants 0:0; writes b wants 0:1
                                    => writes target epoch 3; writes b @3 unreleased has nothing
                                    => stream b: epoch 3 has nothing
        stream a epoch=2            => writes a @2 unrevoked has 0:0 gives up 0:1; stream a: epoch 2 has 0:0
        stream a epoch=2 owned=0:0,1 => stream a: epoch 2 has 0:0
        # A task belongs to its member until the member has revoked it (KAFKA-21182).
        streams g                   => streams g: g Reconciling 3/3 (a @2 0:0,1 wants 0:0, b @3 nothing wants 0:1)
        stream b epoch=3            => writes b @3 unreleased has nothing; stream b: epoch 3
        stream a epoch=2 owned=0:0  => writes a @3 has 0:0; stream a: epoch 3
        stream b epoch=3            => writes b @3 has 0:1; stream b: epoch 3 has 0:1
        # The previous epoch is accepted, because the response may have been lost.
        stream a epoch=2 owned=0:0  => stream a: epoch 3
        stream a epoch=1 owned=0:0  => stream a: FENCED_MEMBER_EPOCH
        stream a epoch=9            => stream a: FENCED_MEMBER_EPOCH
        stream c epoch=3            => stream c: UNKNOWN_MEMBER_ID
        stream a epoch=3 owned=0:7  => stream a: INVALID_REQUEST
    ",
    );
}

#[test]
fn tasks_are_resent_after_lost_response() {
    check(
        r"
        config streams_delay=0s
        topics in=2                 =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a wants 0:0,1
                                    => writes target epoch 2; writes a @2 has 0:0,1; stream a: epoch 2 has 0:0,1
        stream a epoch=2 owned=none => stream a: epoch 2 has 0:0,1
        stream a epoch=2 owned=0:1  => stream a: epoch 2 has 0:0,1
        stream a epoch=2 owned=0:0,1 => stream a: epoch 2
        stream a epoch=2            => stream a: epoch 2
    ",
    );
}

#[test]
fn missing_topics_are_reported_and_internal_topics_created() {
    check(
        r"
        config streams_delay=0s
        stream a epoch=0 topology=0:in>rep/1:<rep^log => writes a in a; writes topology of 2; writes g epoch 2 not ready
                                    => writes a wants nothing; writes target epoch 2; writes a @2 has nothing
                                    => stream a: epoch 2 has nothing status 1
        streams g                   => streams g: g NotReady 2/2 (a @2 nothing)
        after 1s                    =>
        topics in=2                 =>
        stream a epoch=2            => writes g epoch 3 not ready; writes target epoch 3; writes a @3 has nothing
                                    => stream a: epoch 3 status 3 create log*2 create rep*2
        after 1s                    =>
        topics rep=2 log=2          =>
        stream a epoch=3            => writes g epoch 4; writes a wants 0:0,1+1:0,1; writes target epoch 4
                                    => writes a @4 has 0:0,1+1:0,1; stream a: epoch 4 has 0:0,1+1:0,1
        # The partition count no longer matches the internal topics.
        after 1s                    =>
        topics in=3                 =>
        stream a epoch=4            => writes g epoch 5 not ready; writes a wants nothing; writes target epoch 5
                                    => writes a @4 unrevoked has nothing gives up 0:0,1+1:0,1
                                    => stream a: epoch 4 has nothing status 2
    ",
    );
}

#[test]
fn repartition_topic_size_follows_inputs_and_copartitioning() {
    check(
        r"
        config streams_delay=0s
        topics in=2 big=5           =>
        # The partition count is that of the largest input of the writing subtopology.
        stream a epoch=0 group=g topology=0:in+big>rep/1:<rep => writes a in a; writes topology of 2
                                    => writes g epoch 2 not ready; writes a wants nothing; writes target epoch 2
                                    => writes a @2 has nothing; stream a: epoch 2 has nothing status 3 create rep*5
        # The partition count is that of the copartitioned topic.
        stream a epoch=0 group=h topology=0:big>rep/1:{in<rep} => writes a in a; writes topology of 2
                                    => writes h epoch 2 not ready; writes a wants nothing; writes target epoch 2
                                    => writes a @2 has nothing; stream a: epoch 2 has nothing status 3 create rep*2
        # A fixed partition count conflicts with the copartitioned topic.
        stream a epoch=0 group=i topology=0:big>rep/1:{in<rep*4} => writes a in a; writes topology of 2
                                    => writes i epoch 2 not ready; writes a wants nothing; writes target epoch 2
                                    => writes a @2 has nothing; stream a: epoch 2 has nothing status 2
        # Source topics cannot be resized to match each other.
        stream a epoch=0 group=j topology=0:{in+big} => writes a in a; writes topology of 1
                                    => writes j epoch 2 not ready; writes a wants nothing; writes target epoch 2
                                    => writes a @2 has nothing; stream a: epoch 2 has nothing status 2
    ",
    );
}

#[test]
fn invalid_topology_creates_no_group() {
    check(
        r"
        topics in=2                 =>
        stream a epoch=0 topology=0:<x>y/1:<y>x   => stream a: STREAMS_INVALID_TOPOLOGY
        stream a epoch=0 topology=0:in/1:<nowhere => stream a: STREAMS_INVALID_TOPOLOGY
        stream a epoch=0 topology=0:in^log*3      => stream a: STREAMS_INVALID_TOPOLOGY
        stream a epoch=0 version=-1               => stream a: STREAMS_INVALID_TOPOLOGY
        stream a epoch=0 topology=0:in/0:in       => stream a: UNKNOWN_SERVER_ERROR
        list                        => list:
    ",
    );
}

#[test]
fn topology_cannot_be_updated() {
    check(
        r"
        topics in=1 other=1         =>
        stream a epoch=0 version=1  => writes a in a; writes topology of 1; writes g epoch 2; writes a @1 has nothing
                                    => stream a: epoch 1 has nothing status 5
        stream b epoch=0 version=1 topology=0:other => stream b: STREAMS_INVALID_TOPOLOGY_EPOCH
        stream b epoch=0 version=2  => stream b: INVALID_REQUEST
        # A member with an older topology epoch gets a stale topology status.
        stream b epoch=0 version=0 topology=0:other => writes b in b; writes g epoch 3; writes b @1 has nothing
                                    => stream b: epoch 1 has nothing status 0 status 5
    ",
    );
}

#[test]
fn silent_and_leaving_members_are_removed() {
    check(
        r"
        config streams_delay=0s
        topics in=2                 =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a wants 0:0,1
                                    => writes target epoch 2; writes a @2 has 0:0,1; stream a: epoch 2 has 0:0,1
        after 30s                   =>
        stream b epoch=0            => writes b in b; writes g epoch 3; writes a wants 0:0; writes b wants 0:1
                                    => writes target epoch 3; writes b @3 unreleased has nothing
                                    => stream b: epoch 3 has nothing
        after 15s                   => writes a current gone; writes a target gone; writes a member gone; writes g epoch 4
        stream b epoch=3            => writes b wants 0:0,1; writes target epoch 4; writes b @4 has 0:0,1
                                    => stream b: epoch 4 has 0:0,1
        stream b epoch=-1           => writes b current gone; writes b target gone; writes b member gone
                                    => writes g epoch 5; writes target epoch 5; stream b: epoch -1
        streams g                   => streams g: g Empty 5/5 ()
        delete g                    => writes target gone; writes g gone; writes topology gone; delete g: ok
        streams g                   => streams g: GROUP_ID_NOT_FOUND Group g not found.
    ",
    );
}

#[test]
fn standby_tasks_follow_group_config() {
    check(
        r"
        config streams_delay=0s
        topics in=2 log=2           =>
        stream a epoch=0 topology=0:in^log => writes a in a; writes topology of 1; writes g epoch 2
                                    => writes a wants 0:0,1; writes target epoch 2; writes a @2 has 0:0,1
                                    => stream a: epoch 2 has 0:0,1
        after 1s                    =>
        group-config g standby=1    =>
        stream b epoch=0 topology=0:in^log => writes b in b; writes g epoch 3; writes a wants 0:0 (0:1)
                                    => writes b wants 0:1 (0:0); writes target epoch 3
                                    => writes b @3 unreleased has (0:0); stream b: epoch 3 has (0:0)
        # An active task becomes a standby task in one step, so that the member keeps its state (KAFKA-20665).
        stream a epoch=2 owned=0:0,1 => writes a @2 unrevoked has 0:0 (0:1) gives up 0:1
                                    => stream a: epoch 2 has 0:0 (0:1)
        stream b epoch=3            => writes b @3 unreleased has (0:0); stream b: epoch 3
        stream a epoch=2 owned=0:0 standby=0:1 => writes a @3 has 0:0 (0:1); stream a: epoch 3
        stream b epoch=3            => writes b @3 has 0:1 (0:0); stream b: epoch 3 has 0:1 (0:0)
        # So does a standby task that becomes active. The member may miss that response.
        after 1s                    =>
        stream a epoch=-1           => writes a current gone; writes a target gone; writes a member gone
                                    => writes g epoch 4; stream a: epoch -1
        stream b epoch=3 owned=0:1 standby=0:0 => writes b wants 0:0,1; writes target epoch 4
                                    => writes b @4 has 0:0,1; stream b: epoch 4 has 0:0,1
        stream b epoch=3 owned=0:1 standby=0:0 => stream b: epoch 4 has 0:0,1
    ",
    );
}

#[test]
fn standby_task_is_not_assigned_to_process_of_active_task() {
    check(
        r"
        config streams_delay=0s
        topics in=1 log=1           =>
        stream a epoch=0 process=p topology=0:in^log => writes a in p; writes topology of 1; writes g epoch 2
                                    => writes a wants 0:0; writes target epoch 2; writes a @2 has 0:0
                                    => stream a: epoch 2 has 0:0
        after 1s                    =>
        group-config g standby=1    =>
        # Without a second process there is no standby task.
        stream b epoch=0 process=p topology=0:in^log => writes b in p; writes g epoch 3; writes b wants nothing
                                    => writes target epoch 3; writes b @3 has nothing; stream b: epoch 3 has nothing
    ",
    );
}

#[test]
fn shutdown_request_is_reported_to_all_members() {
    check(
        r"
        topics in=1                 =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a @1 has nothing
                                    => stream a: epoch 1 has nothing status 5
        stream b epoch=0            => writes b in b; writes g epoch 3; writes b @1 has nothing
                                    => stream b: epoch 1 has nothing status 5
        stream b epoch=-1 shutdown  => writes b current gone; writes b target gone; writes b member gone
                                    => writes g epoch 4; stream b: epoch -1
        stream a epoch=1            => stream a: epoch 1 status 5 status 4
        stream a epoch=-1           => writes a current gone; writes a target gone; writes a member gone
                                    => writes g epoch 5; writes target epoch 5; stream a: epoch -1
        # The group became empty, which cleared the shutdown request.
        after 3s                    =>
        stream a epoch=0            => writes a in a; writes g epoch 6; writes a @5 has nothing
                                    => stream a: epoch 5 has nothing status 5
    ",
    );
}

#[test]
fn shutdown_request_to_an_empty_group_does_not_reach_the_next_run() {
    check(
        r"
        topics in=1                 =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a @1 has nothing
                                    => stream a: epoch 1 has nothing status 5
        stream a epoch=-1           => writes a current gone; writes a target gone; writes a member gone
                                    => writes g epoch 3; writes target epoch 3; stream a: epoch -1
        stream a epoch=-1 shutdown  => stream a: UNKNOWN_MEMBER_ID
        stream b epoch=0            => writes b in b; writes g epoch 4; writes b @3 has nothing
                                    => stream b: epoch 3 has nothing status 5
        # While the group has members, a member that was removed can still shut them down.
        stream a epoch=-1 shutdown  => stream a: UNKNOWN_MEMBER_ID
        stream b epoch=3            => stream b: epoch 3 status 5 status 4
    ",
    );
}

#[test]
fn heartbeat_reports_partitions_by_endpoint() {
    check(
        r"
        config streams_delay=0s
        topics in=2                 =>
        stream a epoch=0 endpoint=x => writes a in a; writes topology of 1; writes g epoch 2; writes a wants 0:0,1
                                    => writes target epoch 2; writes a @2 has 0:0,1
                                    => stream a: epoch 2 has 0:0,1 x=in:0,1
        stream a epoch=2 endpoints=1 => stream a: epoch 2
        stream a epoch=2 endpoints=9 => stream a: epoch 2 x=in:0,1
    ",
    );
}

#[test]
fn commit_is_validated_against_task_ownership() {
    check(
        r"
        config streams_delay=0s
        topics in=2                 =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a wants 0:0,1
                                    => writes target epoch 2; writes a @2 has 0:0,1; stream a: epoch 2 has 0:0,1
        commit in-0=5 member=a gen=2 id=26990 => writes g in-0=5; commit in-0=5: ok
        commit in-0=5 member=a gen=3 id=26990 => commit in-0=5: STALE_MEMBER_EPOCH
        commit in-0=5 member=b gen=2 id=26990 => commit in-0=5: UNKNOWN_MEMBER_ID
        commit in-0=5 member=a gen=2 v8 => commit in-0=5: UNSUPPORTED_VERSION
        after 1s                    =>
        stream b epoch=0            => writes b in b; writes g epoch 3; writes a wants 0:0; writes b wants 0:1
                                    => writes target epoch 3; writes b @3 unreleased has nothing
                                    => stream b: epoch 3 has nothing
        stream a epoch=2 owned=0:0  => writes a @3 has 0:0; stream a: epoch 3 has 0:0
        # The response may be lost, so a retained task may commit with the epoch in which it was assigned.
        commit in-0=6 member=a gen=2 id=26990 => writes g in-0=6; commit in-0=6: ok
        commit in-1=6 member=a gen=2 id=26990 => commit in-1=6: STALE_MEMBER_EPOCH
        offset-delete in-0          => offset-delete in-0: GROUP_SUBSCRIBED_TO_TOPIC
    ",
    );
}

#[test]
fn empty_group_converts_between_classic_and_streams() {
    check(
        r"
        topics in=1 t=1             =>
        join c delay=0s v3          => writes g gen 0 none leader none
        after 3s                    => join c: c1 gen 1 range leader c1 leads c1
        stream a epoch=0            => stream a: GROUP_ID_NOT_FOUND
        leave c1                    => writes g gen 2 none leader none; leave c1: ok
        stream a epoch=0            => writes g gone; writes a in a; writes topology of 1; writes g epoch 2
                                    => writes a @1 has nothing; stream a: epoch 1 has nothing status 5
        join c v3                   => join c: INCONSISTENT_GROUP_PROTOCOL
        beat b epoch=0              => beat b: GROUP_ID_NOT_FOUND
        stream a epoch=-1           => writes a current gone; writes a target gone; writes a member gone
                                    => writes g epoch 3; writes target epoch 3; stream a: epoch -1
        beat b epoch=0              => beat b: GROUP_ID_NOT_FOUND
        # A join that is refused leaves the group as it is (KAFKA-21646).
        join c id=c1 v3             => join c: UNKNOWN_MEMBER_ID c1
        list                        => list: g Empty streams streams
        join c v3                   => writes target gone; writes g gone; writes topology gone
                                    => writes g gen 0 none leader none
        after 3s                    => join c: c2 gen 1 range leader c2 leads c2
    ",
    );
}

#[test]
fn failed_append_is_rolled_back() {
    check(
        r"
        config streams_delay=0s
        topics in=1                 =>
        log hold                    =>
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a wants 0:0
                                    => writes target epoch 2; writes a @2 has 0:0
        log fails NOT_ENOUGH_REPLICAS => stream a: COORDINATOR_NOT_AVAILABLE
        log auto                    =>
        list                        => list:
        stream a epoch=0            => writes a in a; writes topology of 1; writes g epoch 2; writes a wants 0:0
                                    => writes target epoch 2; writes a @2 has 0:0; stream a: epoch 2 has 0:0
        restart                     =>
        streams g                   => streams g: g Stable 2/2 (a @2 0:0)
        stream a epoch=2            => stream a: epoch 2
        after 45s                   => writes a current gone; writes a target gone; writes a member gone; writes g epoch 3
                                    => writes target epoch 3
    ",
    );
}

#[test]
fn static_member_is_replaced_without_a_rebalance() {
    check(
        r"
        config streams_delay=0s
        topics in=2                 =>
        stream a epoch=0 instance=i process=p => writes a in p; writes topology of 1; writes g epoch 2
                                    => writes a wants 0:0,1; writes target epoch 2; writes a @2 has 0:0,1
                                    => stream a: epoch 2 has 0:0,1
        stream a epoch=0 instance=i process=p => stream a: epoch 2 has 0:0,1
        stream b epoch=0 instance=i process=p => stream b: UNRELEASED_INSTANCE_ID
        stream a epoch=-2           => stream a: INVALID_REQUEST
        stream a epoch=-2 instance=i => writes a @-2 has 0:0,1; stream a: epoch -2
        stream b epoch=0 instance=i process=p endpoint=h => writes a current gone; writes a target gone
                                    => writes a member gone; writes b in p; writes b wants 0:0,1
                                    => writes b @0 has 0:0,1; writes b in p; writes b @2 has 0:0,1
                                    => stream b: epoch 2 has 0:0,1 h=in:0,1
        stream a epoch=2 instance=i => stream a: FENCED_INSTANCE_ID
        stream a epoch=-1 instance=i => stream a: FENCED_INSTANCE_ID
        stream b epoch=2 instance=j => stream b: UNKNOWN_MEMBER_ID
        streams g                   => streams g: g Stable 2/2 (b @2 0:0,1)
        # A member with another state directory needs a new assignment.
        stream b epoch=-2 instance=i => writes b @-2 has 0:0,1; stream b: epoch -2
        after 1s                    =>
        stream c epoch=0 instance=i process=q endpoint=h => writes b current gone; writes b target gone
                                    => writes b member gone; writes c in p; writes c wants 0:0,1
                                    => writes c @0 has 0:0,1; writes c in q; writes g epoch 3
                                    => writes target epoch 3; writes c @3 has 0:0,1
                                    => stream c: epoch 3 has 0:0,1 h=in:0,1
        stream c epoch=-2 instance=i => writes c @-2 has 0:0,1; stream c: epoch -2
        after 45s                   => writes c current gone; writes c target gone; writes c member gone
                                    => writes g epoch 4; writes target epoch 4
    ",
    );
}

/// KAFKA-21302.
#[test]
fn order_of_joined_topics_does_not_distinguish_topologies() {
    check(
        r"
        topics in=1 more=1          =>
        stream a epoch=0 topology=0:{in+more} => writes a in a; writes topology of 1; writes g epoch 2
                                    => writes a @1 has nothing; stream a: epoch 1 has nothing status 5
        stream b epoch=0 topology=0:{in+more} reversed => writes b in b; writes g epoch 3
                                    => writes b @1 has nothing; stream b: epoch 1 has nothing status 5
    ",
    );
}

#[test]
fn fixed_partition_count_does_not_affect_a_join_of_other_topics() {
    check(
        r"
        topics in=2                 =>
        stream a epoch=0 topology=0:in>l+r+x+y/1:{<l+r}/2:<x*3+y*5 => writes a in a; writes topology of 3
                                    => writes g epoch 2 not ready; writes a @1 has nothing
                                    => stream a: epoch 1 has nothing status 5 status 3 create l*2 create r*2 create x*3 create y*5
    ",
    );
}

/// KAFKA-21212.
#[test]
fn joining_member_does_not_inherit_a_rack_or_an_endpoint() {
    check(
        r"
        topics in=1                 =>
        stream a epoch=0 instance=i process=p rack=r endpoint=h => writes a in p; writes topology of 1
                                    => writes g epoch 2; writes a @1 has nothing
                                    => stream a: epoch 1 has nothing status 5 h=
        streams g                   => streams g: g Assigning 1/2 (a @1 nothing in rack r)
        stream a epoch=0 instance=i process=p => writes a in p; writes g epoch 3
                                    => stream a: epoch 1 has nothing status 5
        streams g                   => streams g: g Assigning 1/3 (a @1 nothing)
    ",
    );
}

/// KAFKA-20719.
#[test]
fn tasks_return_to_their_state_after_a_restart_of_all_members() {
    check(
        r"
        topics in=2 log=2           =>
        stream a epoch=0 topology=0:in^log stored=0:1 => writes a in a; writes topology of 1; writes g epoch 2
                                    => writes a @1 has nothing; stream a: epoch 1 has nothing status 5
        stream b epoch=0 topology=0:in^log stored=0:0 => writes b in b; writes g epoch 3
                                    => writes b @1 has nothing; stream b: epoch 1 has nothing status 5
        after 3s                    => writes a wants 0:1; writes b wants 0:0; writes target epoch 3
    ",
    );
}

/// KAFKA-21486.
#[test]
fn member_with_an_endpoint_may_join_before_its_topics_exist() {
    check(
        r"
        config streams_delay=0s
        stream a epoch=0 endpoint=h => writes a in a; writes topology of 1; writes g epoch 2 not ready
                                    => writes a wants nothing; writes target epoch 2; writes a @2 has nothing
                                    => stream a: epoch 2 has nothing status 1 h=
        after 1s                    =>
        topics in=1                 =>
        stream a epoch=2 endpoints=1 => writes g epoch 3; writes a wants 0:0; writes target epoch 3
                                    => writes a @3 has 0:0; stream a: epoch 3 has 0:0 h=in:0
    ",
    );
}
