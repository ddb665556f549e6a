//! Bounds the size of a text with its aliases expanded.

use std::cell::Cell;

use serde::de::{self, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess};

/// This much text counts as one more node.
const BYTES_PER_NODE: usize = 64;

pub(super) fn check_expansion(text: &str, max_nodes: usize) -> serde_norway::Result<()> {
    let budget = NodeBudget { spent: &Cell::new(0), max_nodes };
    serde_norway::Deserializer::from_str(text).try_for_each(|document| budget.deserialize(document))
}

/// Walks a document without storing it, and fails when the nodes exceed the budget.
#[derive(Clone, Copy)]
struct NodeBudget<'a> {
    spent: &'a Cell<usize>,
    max_nodes: usize,
}

impl NodeBudget<'_> {
    fn spend<E: de::Error>(self, nodes: usize) -> Result<(), E> {
        self.spent.set(self.spent.get() + nodes);
        match self.spent.get() > self.max_nodes {
            true => Err(E::custom(format!("it expands to more than {} values", self.max_nodes))),
            false => Ok(()),
        }
    }
}

impl<'de> DeserializeSeed<'de> for NodeBudget<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.spend::<D::Error>(1)?;
        deserializer.deserialize_any(self)
    }
}

macro_rules! accept_scalars {
    ($($method:ident($($kind:ty)?))*) => {
        $(fn $method<E: de::Error>(self $(, _: $kind)?) -> Result<(), E> {
            Ok(())
        })*
    };
}

impl<'de> de::Visitor<'de> for NodeBudget<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a YAML value")
    }

    accept_scalars!(visit_unit() visit_none() visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64));
    accept_scalars!(visit_i128(i128) visit_u128(u128));

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.spend(text.len() / BYTES_PER_NODE)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_entry_seed(self, self)?.is_some() {}
        Ok(())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant_seed(self)?.1.newtype_variant_seed(self)
    }
}
