//! The task that ends the promotions of all mirrors.

use std::rc::Rc;
use std::time::Duration;

use ottla_mirror::sync::end_promotions;
use tokio::time::sleep;

use super::Node;
use super::host::ClientHost;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(node: Rc<Node>) {
    let mut images = node.sources().images.clone();
    loop {
        let image = images.borrow_and_update().clone();
        let mut is_stopping = false;
        for name in image.configs.mirrors() {
            if !node.is_synchronizer() {
                continue;
            }
            match end_promotions(&ClientHost::without_source(&node), name).await {
                Ok(has_stopping_topics) => is_stopping |= has_stopping_topics,
                Err(error) => {
                    tracing::debug!(%error, "failed to end a promotion; retrying");
                    is_stopping = true;
                }
            }
        }

        // Only a change of the metadata can begin a promotion, so without one in progress, wait for that.
        sleep(INTERVAL).await;
        if !is_stopping && images.changed().await.is_err() {
            return;
        }
    }
}
