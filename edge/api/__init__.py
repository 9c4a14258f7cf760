"""Open this to change what the hub's API says.

The hub fills these shapes, `edgectl` reads them, and `GET /openapi.json` is made from
them. A new field is a line here, with a default for hubs that do not send it yet, and a
line where the hub fills it (`hub/api/rows.py`, `hub/api/rollout_rows.py`). Readers pass
over fields they do not know; no released field goes or changes its meaning. A signed
shape refuses them, so it stands here only as a `Row` made from it.
Nothing here is signed, so it is for showing: what `edgectl` acts on it judges itself.
"""
