//! The HTTP listener of a node without security.

use std::net::TcpListener;

use crate::harness::Server;

#[tokio::test]
async fn default_address_falls_back_to_a_free_port_and_is_printed_before_the_ready_line() {
    // If this fails, another process has the port, which has the same effect.
    let _taken = TcpListener::bind("127.0.0.1:9404");
    let mut server = Server::new(1);
    server.start().await;
    let output = server.output();
    assert!(output.find("console http://").unwrap() < output.find("ready PLAINTEXT").unwrap());
    assert_eq!(server.http().get("/no-such-page").await.status, 404);
}
