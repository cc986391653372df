"""What version 1.0 stores, and the proof that a later version goes on with it: the answers that a source keeps to send them again."""

from upgrade.stored_by_0_9 import StoredBy09


class StoredBy10(StoredBy09):
    def goes_on(self, cluster):
        assert self.managed.service.call("resend_answers('work', NULL)") == 1  # the failure of a1
        super().goes_on(cluster)
