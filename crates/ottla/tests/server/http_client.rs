//! A client of a node's HTTP listener. It sends HTTP/1.0, so that a body ends with its connection.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::Value;

use crate::harness::{Server, TIMEOUT};

/// The address of an HTTP listener, and the headers of each request to it.
#[derive(Clone)]
pub struct Http {
    /// The listener as `HOST:PORT`.
    pub address: String,
    headers: Vec<(String, String)>,
    tls: Option<Arc<ClientConfig>>,
}

/// A complete response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub body: String,
    head: String,
}

impl Server {
    /// A client of the address in this node's `console` line, without TLS or a login.
    pub fn http(&self) -> Http {
        let output = self.output();
        let url = output.lines().find_map(|line| line.strip_prefix("console ")).expect("a `console` line");
        Http::new(url.split_once("://").unwrap().1)
    }
}

impl Http {
    /// A client of `HOST:PORT`.
    pub fn new(address: &str) -> Self {
        let http = Self { address: address.to_owned(), headers: Vec::new(), tls: None };
        http.with("Host", address).with("X-Ottla-Console", "1")
    }

    /// Returns a copy that sends this header. An empty value removes it.
    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut copy = self.clone();
        copy.headers.retain(|(other, _)| other != name);
        copy.headers.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
        copy
    }

    /// Returns a copy that uses TLS.
    pub fn with_tls(&self, config: Arc<ClientConfig>) -> Self {
        Self { tls: Some(config), ..self.clone() }
    }

    /// Sends a GET request.
    pub async fn get(&self, path: &str) -> Response {
        self.try_send("GET", path, "").await.unwrap()
    }

    /// Sends a GET request that must succeed, and returns its JSON.
    pub async fn json(&self, path: &str) -> Value {
        let response = self.get(path).await;
        assert_eq!(response.status, 200, "GET {path}: {}", response.body);
        response.json()
    }

    /// Sends a request with a JSON body, or without a body if `body` is null.
    pub async fn send(&self, method: &str, path: &str, body: Value) -> Response {
        if body.is_null() {
            return self.try_send(method, path, "").await.unwrap();
        }
        self.with("Content-Type", "application/json").try_send(method, path, &body.to_string()).await.unwrap()
    }

    /// Sends a request. Errors: there is no response.
    pub async fn try_send(&self, method: &str, path: &str, body: &str) -> io::Result<Response> {
        let headers = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        let headers = headers.collect::<String>();
        let size = body.len();
        let request = format!("{method} {path} HTTP/1.0\r\n{headers}Content-Length: {size}\r\n\r\n{body}");
        let http = self.clone();
        tokio::task::spawn_blocking(move || http.exchange(request.as_bytes())).await?
    }

    /// Sends the bytes of a request, and blocks until the response has arrived.
    pub fn exchange(&self, request: &[u8]) -> io::Result<Response> {
        let socket = TcpStream::connect(&self.address)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let Some(config) = &self.tls else { return exchange(socket, request) };
        // The certificate must be valid for the `Host` header, unless that is an address with a port.
        let host = self.headers.iter().find(|(name, _)| name == "Host").map(|(_, host)| host.clone());
        let name = host.and_then(|host| host.try_into().ok()).unwrap_or(socket.peer_addr()?.ip().into());
        let session = ClientConnection::new(Arc::clone(config), name).unwrap();
        exchange(StreamOwned::new(session, socket), request)
    }
}

fn exchange(mut stream: impl Read + Write, request: &[u8]) -> io::Result<Response> {
    // A server that rejects a request may respond, and reset the connection, before it has read all of it.
    let mut bytes = Vec::new();
    let result = stream.write_all(request).and(stream.read_to_end(&mut bytes));
    let text = String::from_utf8_lossy(&bytes);
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return Err(result.err().unwrap_or(io::ErrorKind::UnexpectedEof.into()));
    };
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Ok(Response { status, body: body.to_owned(), head: head.to_owned() })
}

impl Response {
    /// The body as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }
}
