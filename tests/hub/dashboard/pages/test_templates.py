"""A static check of the attributes that templates read, since no type checker sees them.

It covers all branches, including those that no other test renders.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Literal, Self, get_args, get_origin, get_type_hints

import pytest
from jinja2 import Environment, nodes

from edge.api.hub import HubRow
from hub.dashboard.model.deployments import DeploymentSummary
from hub.dashboard.pages import (
    deployment,
    enrol,
    events,
    fleet,
    metrics,
    node,
    router,
    series_table,
    site,
    site_link,
)
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.parts.charts import Chart
from hub.dashboard.parts.freshness import WarningBanner
from hub.dashboard.parts.times import TimeFormatter

FOLDER = Path(router.__file__).with_name("templates")
PAGE_TYPES = {
    "deployment": deployment.DeploymentPage,
    "deployments": None,
    "enrol": enrol.EnrolPage,
    "events": events.EventsPage,
    "fleet": fleet.FleetPage,
    "layout": None,
    "metrics": metrics.MetricsSelection,
    "metrics_page": None,
    "node": node.NodePage,
    "not_found": None,
    "series_summary": series_table.SeriesCounts,
    "series_table": series_table.SeriesTable,
    "site": site.SitePage,
    "site_link": site_link.SiteLinkPage,
    "wall": fleet.FleetPage,
}
SHARED_TYPES = {
    "changing": Sequence[DeploymentSummary],
    "charts": Sequence[Chart],
    "clock": TimeFormatter,
    "figures": Sequence[metrics.Figure],
    "filters": PageFilters,
    "hubs": Sequence[HubRow],
    "kinds": Mapping[str, str],
    "menu": Sequence[router.MenuEntry],
    "notices": Sequence[WarningBanner],
    "rows": Sequence[fleet.DeploymentRow],
}


def parse(name: str) -> nodes.Template:
    return Environment(autoescape=True).parse((FOLDER / f"{name}.html").read_text())


def attribute_type(owner: Any, name: str) -> Any:
    """Return the type of a field or property, or the return type of a method."""
    if isinstance(owner, UnionType):
        (owner,) = set(get_args(owner)) - {NoneType}
    origin = get_origin(owner)
    if origin is Mapping and name == "items":
        return Sequence[tuple[get_args(owner)]]
    cls = str if origin is Literal else origin or owner
    if name in (fields := get_type_hints(cls)):
        return fields[name]
    assert hasattr(cls, name), f"{owner} has no attribute {name}"
    member = getattr(cls, name)
    function = getattr(member, "fget", member)
    result = getattr(function, "__annotations__", {}).get("return", object)
    return cls if result is Self else result


def visit(element: nodes.Node, scope: dict[str, Any]) -> Any:
    """Check a node of the syntax tree; return its type, or `object` if that is unknown."""
    result: Any = object
    match element:
        case nodes.Name(name=name):
            result = scope.get(name, object)
        case nodes.Getattr(node=nodes.Name(name="loop") | nodes.Dict()) | nodes.Macro():
            pass  # macros are checked at each call, with the types of the arguments
        case nodes.Getattr(node=owner, attr=name):
            result = attribute_type(visit(owner, scope), name)
        case nodes.Getitem(node=owner, arg=index):
            visit(index, scope)
            container = visit(owner, scope)
            items = get_args(container) or (object,)
            result = container if isinstance(index, nodes.Slice) else items[0]
        case nodes.Assign(target=target, node=value):
            scope[target.name] = visit(value, scope)
        case nodes.For():
            visit_loop(element, scope)
        case _:
            types = [visit(child, scope) for child in element.iter_child_nodes()]
            if isinstance(element, nodes.Call):
                result = visit_call(types[0], types[1:], scope)
            elif isinstance(element, nodes.Or):
                result = types[0]
    return result


def visit_loop(loop: nodes.For, scope: dict[str, Any]) -> None:
    item = (get_args(visit(loop.iter, scope)) or (object,))[0]
    if isinstance(loop.target, nodes.Tuple):
        bound = dict(zip((each.name for each in loop.target.items), get_args(item), strict=True))
    else:
        bound = {loop.target.name: item}
    for child in loop.iter_child_nodes(exclude=("iter", "target")):
        visit(child, scope | bound)


def visit_call(callee: Any, arguments: list[Any], scope: dict[str, Any]) -> Any:
    """Check the body of a called macro; a method already stands for its return type."""
    if not isinstance(callee, nodes.Macro):
        return callee
    inner = scope | dict(zip((each.name for each in callee.args), arguments, strict=True))
    for child in callee.body:
        visit(child, inner)
    return object


def test_every_template_is_checked() -> None:
    assert {path.stem for path in FOLDER.iterdir()} == {*PAGE_TYPES, "macros"}


@pytest.mark.parametrize("name", PAGE_TYPES)
def test_template_reads_only_existing_attributes(name: str) -> None:
    template = parse(name)
    macros = (*parse("macros").find_all(nodes.Macro), *template.find_all(nodes.Macro))
    visit(template, {**SHARED_TYPES, "page": PAGE_TYPES[name], **{e.name: e for e in macros}})


def test_check_detects_a_missing_attribute_in_a_nested_branch() -> None:
    source = "{% for each in page.rows %}{% if false %}{{ each.nope }}{% endif %}{% endfor %}"
    with pytest.raises(AssertionError, match="has no attribute nope"):
        visit(Environment(autoescape=True).parse(source), {"page": site.SitePage})
