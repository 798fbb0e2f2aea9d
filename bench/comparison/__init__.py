"""The measurements of `bench/compare-systems`, which compares nodes with other systems under the same load."""
