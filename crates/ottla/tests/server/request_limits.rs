//! Requests that cause far more output or CPU time than their size suggests.

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::message::Request;
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::envelope_request::EnvelopeRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::wire::Writer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{Server, eventually};

/// Returns the frame of a request.
pub fn encode<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let mut writer = Writer::new();
    let start = frame::begin_request(&mut writer, R::API_KEY, version, 0, None);
    request.encode(&mut writer, version);
    frame::end_frame(&mut writer, start, 0).unwrap();
    writer.into_vec()
}

/// A request for the configs of broker 1 under `count` spellings of its id.
fn describe_broker(count: usize, keys: Option<&[String]>) -> Vec<u8> {
    let resource = |zeros| DescribeConfigsResource {
        resource_type: 4,
        resource_name: "0".repeat(zeros) + "1",
        configuration_keys: keys.map(<[_]>::to_vec),
    };
    let resources = (0..count).map(resource).collect();
    encode(
        4,
        &DescribeConfigsRequest {
            resources,
            include_synonyms: true,
            include_documentation: true,
            ottla_include_state: false,
        },
    )
}

#[tokio::test]
async fn pipelined_expensive_requests_do_not_delay_other_connections() {
    let mut server = Server::new(1);
    server.start().await;
    let other = server.connection().await;
    let mut greedy = TcpStream::connect(server.address()).await.unwrap();
    // Each request takes milliseconds and has a small response. All of them fit into one read.
    let request = describe_broker(8, Some(&["none".to_owned()]));
    let count = 60_000 / request.len();
    greedy.write_all(&request.repeat(count)).await.unwrap();
    let response_size = 4 + greedy.read_u32().await.unwrap() as usize;
    other.send(&MetadataRequest::default()).await.unwrap();
    let received = greedy.try_read(&mut vec![0; 1 << 20]).unwrap();
    assert!(received + 4 < count * response_size, "the other connection waited for all {count} requests");
}

#[tokio::test]
async fn connections_that_do_not_read_their_responses_are_closed_before_memory_runs_out() {
    let mut server =
        Server::new(1).set("advertised.listeners", &format!("PLAINTEXT://{}:1", "h".repeat(30_000)));
    server.launcher = ["sh", "-c", r#"ulimit -d 524288; exec "$0" "$@""#].map(String::from).into();
    server.start().await;
    // The response to each request contains the long host name.
    let requests = encode(12, &MetadataRequest::default()).repeat(1_000);
    let mut readers = Vec::new();
    for _ in 0..30 {
        let mut reader = TcpStream::connect(server.address()).await.unwrap();
        reader.write_all(&requests).await.unwrap();
        reader.read_u32().await.unwrap();
        readers.push(reader);
    }
    let has_closed = async || server.output().contains("too many unsent responses").then_some(());
    eventually("a slow reader is closed", has_closed).await;
    server.connection().await.send(&MetadataRequest::default()).await.unwrap();
}

/// A broker forwards the requests of all its clients on one connection, and repeats them if that closes.
#[tokio::test]
async fn envelope_that_is_too_large_for_the_controller_gets_an_error_and_keeps_its_connection() {
    let mut server = Server::new(1);
    server.launcher = ["sh", "-c", r#"ulimit -d 524288; exec "$0" "$@""#].map(String::from).into();
    server.start().await;

    let enclosed = encode(1, &CreateAclsRequest { creations: vec![AclCreation::default(); 120_000] });
    let request_data = Bytes::from(enclosed).slice(frame::FRAME_LENGTH_SIZE..);
    let envelope = encode(0, &EnvelopeRequest { request_data, ..EnvelopeRequest::default() });

    let mut controller = TcpStream::connect(("127.0.0.1", server.port + 1)).await.unwrap();
    for _ in 0..2 {
        controller.write_all(&envelope).await.unwrap();
        let mut response = vec![0; controller.read_u32().await.unwrap() as usize];
        controller.read_exact(&mut response).await.unwrap();

        // The error code is the last field before the empty list of tagged fields.
        let [.., high, low, 0] = response[..] else { panic!("{response:?}") };
        assert_eq!(ErrorCode(i16::from_be_bytes([high, low])), ErrorCode::POLICY_VIOLATION);
    }
}

#[tokio::test]
async fn logging_of_rejected_requests_is_rate_limited() {
    let mut server = Server::new(1);
    server.start().await;
    let mut request = describe_broker(1, None);
    request.truncate(request.len() - 4);
    request[3] -= 4;
    for _ in 0..50 {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        stream.write_all(&request).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    }
    eventually("the rejection is logged", async || {
        server.output().contains("request rejected").then_some(())
    })
    .await;
    assert!(server.output().matches("request rejected").count() < 10, "{}", server.output());
}
