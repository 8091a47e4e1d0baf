//! The notifications that a node sends to systemd's `NOTIFY_SOCKET`.

use std::os::unix::net::UnixDatagram;

use rustix::process::Signal;

use crate::command::Shell;
use crate::harness::{Server, TIMEOUT};

struct Notifications(UnixDatagram);

impl Notifications {
    fn of(server: &mut Server) -> Self {
        let path = server.path("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        server.environment.push(("NOTIFY_SOCKET".into(), path.display().to_string()));
        Self(socket)
    }

    /// Returns the first message that contains `expected`. Only status lines may precede it.
    #[track_caller]
    fn wait_for(&self, expected: &str) -> String {
        let mut buffer = [0; 4096];
        loop {
            let size = self.0.recv(&mut buffer).unwrap_or_else(|error| panic!("no `{expected}`: {error}"));
            let message = String::from_utf8_lossy(&buffer[..size]).into_owned();
            if message.contains(expected) {
                return message;
            }
            assert!(message.lines().all(|it| it.starts_with("STATUS=")), "`{message}` before `{expected}`");
        }
    }
}

#[tokio::test]
async fn node_reports_ready_and_stopping() {
    let mut server = Server::new(2);
    let notifications = Notifications::of(&mut server);
    server.spawn();
    assert_eq!(notifications.wait_for("READY"), "READY=1\nSTATUS=serving\n");
    Shell::default().run(&format!("topic create orders -b {}", server.address()), "").unwrap();
    server.signal(Signal::TERM);
    assert_eq!(notifications.wait_for("STOPPING"), "STOPPING=1\nSTATUS=the node is shutting down\n");
    assert!(server.wait_for_exit().await.success());
}

#[tokio::test]
async fn seed_reports_the_missing_seed_and_is_ready_only_after_it_has_started() {
    let mut first = Server::new(2);
    let mut second = Server::new(2);
    let join = ["--join".to_owned(), format!("{},{}", first.address(), second.address())];
    first.arguments.extend(join.clone());
    second.arguments.extend(join);
    let notifications = Notifications::of(&mut first);
    first.spawn();
    notifications.wait_for(&format!("STATUS=waiting for the cluster: {}", second.address()));
    second.spawn();
    notifications.wait_for("READY=1");
}

#[tokio::test]
async fn node_without_a_quorum_reports_that_it_waits() {
    let server = Server::new(2);
    let absent = Server::new(2);
    let voters = format!("1@127.0.0.1:{},2@{}", server.port + 1, absent.address());
    let mut server = server.set("controller.quorum.voters", &voters);
    server.arguments.extend(["--cluster-id".into(), "5L6g3nShT-eMCtK--X86sw".into()]);
    let notifications = Notifications::of(&mut server);
    server.spawn();
    notifications.wait_for("STATUS=waiting for a majority of the controllers");
}

#[tokio::test]
async fn missing_socket_is_logged_and_does_not_stop_the_node() {
    let mut server = Server::new(2);
    server.environment.push(("NOTIFY_SOCKET".into(), server.path("missing").display().to_string()));
    server.start().await;
    assert!(server.stop(Signal::TERM).await.success());
    assert!(server.output().contains("failed to notify the service manager"));
}
