//! Serves the console for a cluster without security, so that work on the pages needs no rebuild of the
//! broker: `cargo run -p ottla-console --example standalone -- localhost:9092 127.0.0.1:8080`.

use axum::Extension;
use ottla_client::Client;
use ottla_console::Session;
use ottla_monitor::Cluster;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().unwrap_or("localhost:9092".into());
    let listener = tokio::net::TcpListener::bind(arguments.next().unwrap_or("127.0.0.1:8080".into())).await?;
    let session = Session::anonymous(Cluster::new(Client::connect(&bootstrap).await?));
    Ok(axum::serve(listener, ottla_console::routes().layer(Extension(session))).await?)
}
