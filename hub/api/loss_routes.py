"""The API route that ends the alert about a lost volume."""

from http import HTTPStatus

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.nodes import LostVolumes
from edge.errors import RequestError
from hub.api import permissions, requests
from hub.api.openapi import Route
from hub.api.permissions import Access
from hub.intake.writer import StateWriter
from hub.keys import readers
from hub.store.records import WriteBatch


class LossRoutes(Struct):
    """The route that `edgectl volumes accept-loss` and the restore commands call."""

    writer: StateWriter

    @Route(
        "DELETE /v1/nodes/{node}/lost-volumes/{deployment}/{volume}",
        Access.OPERATOR,
        "Forget that a volume was lost",
        LostVolumes,
    )
    async def forget_loss(self, request: Request) -> Response:
        """Forget that a volume was lost, and return the removed records. Idempotent."""
        node = request.path_params["node"]
        deployment = request.path_params["deployment"]
        volume = request.path_params["volume"]
        async with self.writer.committed_state() as state:
            ledger = state.ledger
            if not permissions.owns_deployment(request.state.operator, deployment, ledger):
                problem = f"{deployment[:63]} is outside your scope; ask a fleet-wide operator"
                raise RequestError(HTTPStatus.FORBIDDEN, "out-of-scope", problem)
            losses = state.missing_volumes(node)
            ended = tuple(e for e in losses if (e.deployment, e.volume) == (deployment, volume))
            if ended:
                log = state.losses.without(ended)
                await self.writer.database.commit(WriteBatch(meta=log.encode()))
                state.losses = log
                self.writer.queue.decision_due.set()  # no backup may replace the volume now
                operator = readers.operator_name(ledger, request.state.operator)
                text = f"{operator} restored the lost volume {volume}, or accepted its loss"
                self.writer.emit_event(
                    "loss-closed", deployment, text, node=node, operator=operator
                )
        return requests.as_json(LostVolumes(volumes=ended))
