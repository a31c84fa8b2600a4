const held = `# Written by kubectl etcd while an operation keeps this stopped, and taken away when it is started again: kubectl etcd operation list
[Unit]
ConditionPathExists=/run/kubectl-etcd/an-operation-keeps-this-stopped
`;

/** The drop-in that keeps a unit from starting, even at boot, until an operation starts it. */
export function holdOf(unit: string): { readonly path: string; readonly text: string } {
  return { path: `/etc/systemd/system/${unit}.d/99-kubectl-etcd-stopped.conf`, text: held };
}
