//! `label_file`: a service's labels in files with the syntax of `.env`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::dotenv;
use crate::budget::Budget;
use crate::{ComposeError, load, short};

/// Adds the labels of the service's files. Later files win, and `labels` wins over all of them.
pub(crate) fn resolve(
    service: &mut Value,
    env: &BTreeMap<String, String>,
    budget: &Budget<'_>,
) -> Result<(), ComposeError> {
    let Some(paths) = service.get("label_file") else { return Ok(()) };
    let invalid = |error: serde_json::Error| ComposeError::new(error.to_string());
    let mut labels = BTreeMap::new();
    for path in short::string_list(paths).map_err(invalid)? {
        let found = dotenv::read(&load::read(budget, &path)?, &path, env)?;
        budget.charge_texts(found.keys().chain(found.values()))?;
        labels.extend(found);
    }
    labels.extend(short::mapping(&service["labels"]).map_err(invalid)?);
    service["labels"] = json!(labels);
    Ok(())
}
