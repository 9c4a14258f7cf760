"""The dashboard's view model: one fleet snapshot from which all pages are built."""
