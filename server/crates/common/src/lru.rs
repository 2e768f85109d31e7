//! `Lru`: a cache of limited size that evicts the least recently used entries first.

use std::hash::{Hash, RandomState};

use hashlink::LinkedHashMap;

/// Entries whose sizes add up to at most `SIZE_MAX`, in a unit that the caller chooses. The newest entry stays whatever
/// its size.
#[derive(Debug)]
pub struct Lru<K, V, const SIZE_MAX: usize> {
    /// The least recently used first. Keys can come from visitors, so the hash function must resist collisions.
    entries: LinkedHashMap<K, Entry<V>, RandomState>,
    size: usize,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    size: usize,
    /// True if it was used since the last call of [`Lru::evict_unused`].
    is_used: bool,
}

impl<K, V, const SIZE_MAX: usize> Default for Lru<K, V, SIZE_MAX> {
    fn default() -> Self {
        Self {
            entries: LinkedHashMap::default(),
            size: 0,
        }
    }
}

impl<K: Hash + Eq, V, const SIZE_MAX: usize> Lru<K, V, SIZE_MAX> {
    /// Returns a value and makes it the most recently used one.
    pub fn get(&mut self, key: &K) -> Option<&V> {
        let entry = self.entries.to_back(key)?;
        entry.is_used = true;
        Some(&entry.value)
    }

    /// Adds or replaces a value, and evicts others until it fits.
    pub fn insert(&mut self, key: K, value: V, size: usize) {
        self.remove(&key);
        self.size += size;
        while self.size > SIZE_MAX
            && let Some((_, oldest)) = self.entries.pop_front()
        {
            self.size -= oldest.size;
        }
        let is_used = true;
        self.entries.insert(key, Entry { value, size, is_used });
    }

    pub fn remove(&mut self, key: &K) {
        self.size -= self.entries.remove(key).map_or(0, |entry| entry.size);
    }

    /// Evicts the entries that were not used since the previous call.
    pub fn evict_unused(&mut self) {
        self.entries.retain(|_, entry| std::mem::take(&mut entry.is_used));
        self.size = self.entries.values().map(|entry| entry.size).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(cache: &Lru<char, (), 10>) -> (String, usize) {
        (cache.entries.keys().collect(), cache.size)
    }

    #[test]
    fn evicts_least_recently_used_until_the_newest_fits() {
        let mut cache = Lru::default();
        for key in ['a', 'b', 'c', 'c'] {
            cache.insert(key, (), 3);
        }
        assert!(cache.get(&'a').is_some());
        assert_eq!(keys(&cache), ("bca".into(), 9));
        cache.insert('d', (), 4);
        assert_eq!(keys(&cache), ("cad".into(), 10));
        cache.remove(&'a');
        assert_eq!(keys(&cache), ("cd".into(), 7));
        cache.insert('e', (), 11);
        assert_eq!(keys(&cache), ("e".into(), 11));
    }

    #[test]
    fn evicts_entries_without_use_between_two_calls() {
        let mut cache = Lru::default();
        cache.insert('a', (), 1);
        cache.insert('b', (), 2);
        cache.evict_unused();
        assert!(cache.get(&'b').is_some());
        cache.evict_unused();
        assert_eq!(keys(&cache), ("b".into(), 2));
    }
}
