//! The catalog: the place that names a table's current metadata, and replaces it atomically.

mod directory;
mod rest;

use bytes::Bytes;

use crate::host::Host;
use crate::metadata::{Change, Metadata, NewTable};
use crate::warehouse::Warehouse;

/// One version of a table.
#[derive(Debug)]
pub(crate) struct Table {
    pub metadata: Metadata,
    /// The URL of the metadata's file. Each version has its own.
    pub metadata_location: String,
    /// The version in the table's directory, if there is no REST catalog.
    stored: Option<StoredVersion>,
}

#[derive(Debug)]
struct StoredVersion {
    number: u64,
    /// The contents of its file.
    json: Bytes,
    /// The numbers of the earlier versions that were in the directory, in ascending order.
    earlier: Vec<u64>,
}

/// The catalog's entry for one table.
pub(crate) struct Catalog {
    warehouse: Warehouse,
    /// The table's name.
    name: String,
    /// The start of the REST catalog's paths, once its config has been read.
    prefix: Option<String>,
}

impl Catalog {
    pub fn new(warehouse: Warehouse, name: &str) -> Self {
        Self { warehouse, name: name.to_owned(), prefix: None }
    }

    /// Returns the current version, or `None` if the table does not exist.
    pub async fn load(&mut self, host: &dyn Host) -> anyhow::Result<Option<Table>> {
        if self.warehouse.catalog.is_some() {
            rest::load(self, host).await
        } else {
            directory::load(self, host).await
        }
    }

    /// Creates the table, unless it exists. A catalog may give the columns other ids, so load it afterwards.
    pub async fn create(&mut self, table: &NewTable, host: &dyn Host) -> anyhow::Result<()> {
        if self.warehouse.catalog.is_some() {
            rest::create(self, table, host).await
        } else {
            directory::create(self, table, host).await
        }
    }

    /// Applies `change`, unless the current snapshot is no longer that of `base`. Returns the new version.
    ///
    /// Errors: the outcome is unknown. Even a conflict may be with an earlier attempt of the same commit.
    pub async fn commit(&mut self, base: &Table, change: &Change, host: &dyn Host) -> anyhow::Result<Table> {
        match &base.stored {
            Some(stored) => directory::commit(self, base, stored, change, host).await,
            None => rest::commit(self, &base.metadata, change, host).await,
        }
    }

    /// Returns the key of the directory in which the table is created.
    fn key(&self) -> String {
        self.warehouse.table_key(&self.name)
    }
}
