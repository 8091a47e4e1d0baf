//! An admin client that keeps changing a topic config and checks that each accepted change takes effect.

use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::ORDERS;
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{MS, SECOND};

/// `ConfigResource.Type.TOPIC`
pub const TOPIC: i8 = 2;
/// A config whose value does not matter to a topic that is not compacted.
const CONFIG: &str = "delete.retention.ms";
/// Maximum time for which a node may return the previous value.
const STALE_MAX: u64 = 40 * SECOND;

/// Changes and reads a config until the workload ends.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "operator");
    client.topic(ORDERS).await;

    let mut value = 0;
    while sim.is_working() {
        value += 1;
        while !change(&mut client, value).await {
            client.backoff().await;
        }
        context.history().count("configs changed", 1);

        // Read from random nodes until one has the new value.
        let since = sim.now();
        loop {
            match read(&mut client).await {
                Some(known) if known == value => break,
                Some(known) if sim.now() > since + STALE_MAX => {
                    let detail = format!("{CONFIG} is {known}, and was changed to {value}");
                    return context.history().fail("accepted config changes are not lost", detail);
                }
                _ => client.backoff().await,
            }
        }

        sim.think(0, 600 * MS).await;
    }
    client.disconnect_all();
}

async fn change(client: &mut Client, value: u64) -> bool {
    let config =
        AlterableConfig { name: CONFIG.to_owned(), value: Some(value.to_string()), ..Default::default() };
    let resource = AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: ORDERS.to_owned(),
        configs: vec![config],
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

    let node = client.any_node();
    let response = client.call(node, &request).await;
    response.is_ok_and(|response| response.responses.first().is_some_and(|resource| resource.error_code == 0))
}

/// Returns the value from a random node, or `None` if the request fails or the node has no value.
async fn read(client: &mut Client) -> Option<u64> {
    let resource = DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: ORDERS.to_owned(),
        configuration_keys: Some(vec![CONFIG.to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };

    let node = client.any_node();
    let response = client.call(node, &request).await.ok()?;
    let resource = response.results.into_iter().next().filter(|resource| resource.error_code == 0)?;
    resource.configs.into_iter().next()?.value?.parse().ok()
}
