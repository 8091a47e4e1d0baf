//! The memory that a client of the registry holds.

use ottla_protocol::budget::Budget;
use ottla_registry::api::Response;
use ottla_registry::schema::JsonStyle;
use ottla_registry::{Encoder, Registry, RegistryError};
use serde_json::json;

/// Loads the first of `count` schemas of `size` bytes, of which each refers to the next.
fn load_chain(count: usize, size: usize, budget: &Budget, limit: usize) -> Result<Encoder, RegistryError> {
    let registry = Registry::new(move |request| {
        let number: usize = request.path.split('/').nth(2).unwrap().parse().unwrap();
        let next = (number + 1).to_string();
        let references = (number < count).then(|| json!([{ "name": next, "subject": next, "version": 1 }]));
        let body = json!({ "schema": "x".repeat(size), "references": references }).to_string();
        Box::pin(std::future::ready(Response { status: 200, body }))
    });
    let registry = registry.with_budget(budget, limit);

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let entry = registry.version("1", "latest").await?;
        Encoder::new(&registry, &entry, JsonStyle::Plain).await
    })
}

#[test]
fn encoder_keeps_its_schema_and_references_reserved() {
    let budget = Budget::default();
    let load = || load_chain(4, 10_000, &budget, 100_000);

    let first = load().unwrap();
    assert_eq!(load().err().unwrap().status(), 429);

    drop(first);
    assert_eq!(budget.used(), 0);
}

#[test]
fn chain_of_references_is_abandoned_at_the_maximum_size() {
    let error = load_chain(20, 900_000, &Budget::default(), 16 << 20).err().unwrap();
    assert_eq!(error.message, "the schema has too many references");
}
