//! Replaces placeholders, and sends the requests that complete an object.

use hostd_api::pool_member::PoolVmBody;
use hostd_api::routes;
use ovirt::Tree;
use serde_json::{Value, json};

use super::Applier;
use crate::inventory::{items, take};
use crate::plan::draft::{Action, Draft, Request, is_placeholder};
use crate::plan::kind_label;
use crate::{Error, Result, Source};

/// The API shows `8.0` for `8`.
fn has_same_key(a: &Value, b: &Value, key: &[&str]) -> bool {
    let parse_number = |text: &str| text.parse::<f64>().ok();
    key.iter()
        .map(|path| (a.text(path), b.text(path)))
        .all(|(a, b)| a == b || parse_number(a).is_some() && parse_number(a) == parse_number(b))
}

impl<S: Source> Applier<'_, S> {
    pub(super) fn resolved_id(&self, id: &str) -> Result<String> {
        if !is_placeholder(id) {
            return Ok(id.to_owned());
        }
        self.ids_by_placeholder.borrow().get(id).cloned().ok_or_else(|| {
            let name = self
                .planned
                .get(id)
                .map_or("an object".to_owned(), |it| format!("{} {}", kind_label(&it.kind), it.name));
            Error::failed(format!("it needs {name}, which has failed; correct that, and run apply again"))
        })
    }

    pub(super) fn resolved_path(&self, path: &str) -> Result<String> {
        Ok(path.split('/').map(|it| self.resolved_id(it)).collect::<Result<Vec<_>>>()?.join("/"))
    }

    pub(super) fn resolve_placeholders(&self, tree: &Value) -> Result<Value> {
        match tree {
            Value::Array(items) => items.iter().map(|it| self.resolve_placeholders(it)).collect(),
            Value::Object(members) => {
                let member = |(name, value): (&String, &Value)| match value.as_str().filter(|_| name == "id") {
                    Some(id) => Ok((name.clone(), self.resolved_id(id)?.into())),
                    None => Ok((name.clone(), self.resolve_placeholders(value)?)),
                };
                members.iter().map(member).collect()
            }
            scalar => Ok(scalar.clone()),
        }
    }

    /// So that a VM or template is not begun in vain. Other objects fail at their first request.
    pub(super) fn check_dependencies(&self, draft: &Draft) -> Result {
        let (Action::WriteVm(vm) | Action::CreateTemplate(_, vm)) = &draft.action else { return Ok(()) };
        self.resolve_placeholders(&json!([vm, draft.requests, {"id": vm.template}])).map(drop)
    }

    /// `base` precedes each path. Returns whether anything was written.
    pub(super) async fn send_all(&self, base: &str, requests: &[Request]) -> Result<bool> {
        let mut has_written = false;
        for request in requests {
            let full_path = |path| self.resolved_path(path).map(|path| format!("{base}{path}"));
            has_written |= match request {
                Request::Put { path, body } => self
                    .target
                    .ovirt_request("PUT", &full_path(path)?, &self.resolve_placeholders(body)?)
                    .await
                    .map(|_| true)?,
                Request::Add { path, key, items } => self.add_missing(&full_path(path)?, key, items).await?,
                Request::Replace { path, key, items } => {
                    self.replace(&full_path(path)?, key, items).await.map(|()| true)?
                }
                Request::JoinPool { pool, vm, is_taken } => {
                    let body = PoolVmBody { vm: self.resolved_id(vm)?, taken: *is_taken, allow_reset: false };
                    self.target.client.call(routes::pools_vms_add(pool, &body)).await.map(|_| true)?
                }
            };
        }
        Ok(has_written)
    }

    /// A member that has failed does not keep the others out.
    async fn add_missing(&self, path: &str, key: &[&str], desired: &[Value]) -> Result<bool> {
        let current = items(self.get(path.split('?').next().unwrap_or(path)).await?);
        let (mut has_written, mut failure) = (false, None);
        for item in desired {
            match self.resolve_placeholders(item) {
                Ok(item) if current.iter().any(|it| has_same_key(it, &item, key)) => {}
                Ok(item) => has_written = self.target.ovirt_request("POST", path, &item).await.map(|_| true)?,
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(has_written), Err)
    }

    async fn replace(&self, path: &str, key: &[&str], desired: &[Value]) -> Result {
        let current = items(self.get(path).await?);
        // First, because a new item can have the name or address of a former one.
        for item in current.iter().rev().filter(|it| !desired.iter().any(|desired| has_same_key(it, desired, key))) {
            self.target.ovirt_request("DELETE", &format!("{path}/{}", item.id()), &Value::Null).await?;
        }
        for item in desired {
            let mut item = self.resolve_placeholders(item)?;
            match current.iter().find(|it| has_same_key(it, &item, key)) {
                None => drop(self.target.ovirt_request("POST", path, &item).await?),
                Some(existing) => {
                    key.iter().for_each(|path| drop(take(&mut item, path)));
                    if item.as_object().is_some_and(|it| !it.is_empty()) {
                        self.target.ovirt_request("PUT", &format!("{path}/{}", existing.id()), &item).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
