//! A list of the values that others still own.

use std::sync::{Arc, Weak};

#[derive(Debug)]
pub(crate) struct WeakList<T: ?Sized>(Vec<Weak<T>>);

impl<T: ?Sized> Default for WeakList<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: ?Sized> WeakList<T> {
    pub(crate) fn add(&mut self, value: &Arc<T>) {
        // Each sweep leaves as many free places as values, so adding takes constant time on
        // average.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|known| known.strong_count() > 0);
            self.0.reserve(self.0.len());
        }
        self.0.push(Arc::downgrade(value));
    }

    pub(crate) fn live(&self) -> Vec<Arc<T>> {
        self.0.iter().filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_values_do_not_accumulate() {
        let mut list = WeakList::default();
        let kept = Arc::new(0);
        list.add(&kept);
        (1..1_000).for_each(|number| list.add(&Arc::new(number)));
        assert_eq!(list.live(), [kept]);
        assert!(list.0.len() <= 8, "{}", list.0.len());
    }
}
