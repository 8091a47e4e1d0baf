//! The state of the Iceberg tables that this broker writes, as their service reports it.

use std::sync::{Arc, Mutex, PoisonError};

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_reports::report::{TableReport, TablesQuery, TablesReport, WarehouseReport};

use crate::viewer::Viewer;

/// The latest reports of the tables' service.
pub struct TableState {
    warehouse: Mutex<Result<WarehouseReport, String>>,
    tables: Mutex<Arc<[TableReport]>>,
}

impl Default for TableState {
    fn default() -> Self {
        Self { warehouse: Mutex::new(Err("the node is starting".to_owned())), tables: Mutex::default() }
    }
}

impl TableState {
    /// Sets the warehouse, or the reason why the node can write no table.
    pub fn set_warehouse(&self, warehouse: Result<WarehouseReport, String>) {
        *self.warehouse.lock().unwrap_or_else(PoisonError::into_inner) = warehouse;
    }

    /// Replaces the reports of all tables, which are sorted by topic.
    pub fn set_tables(&self, tables: Vec<TableReport>) {
        *self.tables.lock().unwrap_or_else(PoisonError::into_inner) = tables.into();
    }

    fn tables(&self) -> Arc<[TableReport]> {
        Arc::clone(&self.tables.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn report(&self, viewer: &Viewer<'_>, query: &TablesQuery) -> TablesReport {
        let mut tables = Vec::new();
        for table in self.tables().iter() {
            let is_selected = query.topic.as_ref().is_none_or(|topic| *topic == table.topic);
            if is_selected && viewer.sees_topic(&table.topic) {
                tables.push(as_seen_by(viewer, table));
            }
        }

        let warehouse = self.warehouse.lock().unwrap_or_else(PoisonError::into_inner).clone();
        TablesReport { warehouse, tables }
    }
}

fn as_seen_by(viewer: &Viewer<'_>, table: &TableReport) -> TableReport {
    let mut table = table.clone();

    // The reason may quote the record.
    if let Some(row) = &mut table.last_error_row
        && !viewer.is_allowed(AclOperation::Read, ResourceType::Topic, &table.topic)
    {
        row.reason.clear();
    }
    table
}
