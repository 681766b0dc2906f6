//! The fields of an object that has no type yet.

use rmpv::Value;

/// Changes fields by name. To read one, index the value: a missing field is nil.
pub(super) trait Fields {
    /// `None` if it is missing or nil.
    fn field_mut(&mut self, name: &str) -> Option<&mut Value>;
    /// Adds or replaces a field.
    fn set(&mut self, name: &str, value: impl Into<Value>);
    /// Removes a field; `None` if it was missing or nil.
    fn remove(&mut self, name: &str) -> Option<Value>;
}

impl Fields for Value {
    fn field_mut(&mut self, name: &str) -> Option<&mut Value> {
        let Self::Map(fields) = self else { return None };
        let (_, value) = fields
            .iter_mut()
            .find(|(key, _)| key.as_str() == Some(name))?;
        (!value.is_nil()).then_some(value)
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.remove(name);
        if let Self::Map(fields) = self {
            fields.push((name.into(), value.into()));
        }
    }

    fn remove(&mut self, name: &str) -> Option<Value> {
        let Self::Map(fields) = self else { return None };
        let index = fields
            .iter()
            .position(|(key, _)| key.as_str() == Some(name))?;
        let (_, value) = fields.remove(index);
        (!value.is_nil()).then_some(value)
    }
}
