import pytest
from hypothesis import given
from hypothesis import strategies as st

from hub.dashboard.pages import filters
from hub.dashboard.pages.filters import PAGE_SIZE, PageFilters


def test_an_address_says_all_that_is_asked_for() -> None:
    """So a view can be sent to a colleague."""
    found = filters.parse("q=Store-7+till&state=down&state=warning&view=list&page=3")
    assert found.search_terms == ("store-7", "till")
    assert (found.badges, found.is_list, found.page) == (("down", "warning"), True, 3)
    assert found.query_string(3) == "?q=Store-7+till&state=down&state=warning&view=list&page=3"


@pytest.mark.parametrize("query", ["page=0", "page=-1", "page=x", "page=²", "&" * 99])
def test_what_makes_no_sense_is_passed_over(query: str) -> None:
    """The page is there all the same."""
    assert filters.parse(query) == PageFilters()


@given(st.text("q=&page+%;state:view 0129²xÄ", max_size=60))
def test_any_address_is_answered(query: str) -> None:
    """People type, and strangers try."""
    found = filters.parse(query)
    assert filters.parse(found.query_string(found.page).removeprefix("?")) == found


def test_a_row_is_found_by_every_word_and_any_state() -> None:
    """As people expect of a search with filters."""
    some = PageFilters(text="store-7 till", badges=("down", "warning"))
    assert some.matches("store-7-till-2", "down")
    assert not some.matches("store-7-gate", "down")
    assert not some.matches("store-7-till-2", "ok")
    assert PageFilters().matches("anything", "ok")
    assert not PageFilters().is_filtered


def test_a_list_has_so_many_rows_on_a_page() -> None:
    """Thousands of rows help nobody."""
    rows = range(PAGE_SIZE + 5)
    assert len(PageFilters().page_slice(rows)) == PAGE_SIZE
    assert list(PageFilters(page=2).page_slice(rows)) == [100, 101, 102, 103, 104]
    assert not PageFilters(page=3).page_slice(rows)
