/** The networks of a machine, as `ip address` lists them. Pure. */
import { isIP } from 'node:net';
import { isInSubnet } from '../../core/base/network/subnet.ts';

export const containerBridge = /^(?:docker|br-[\da-f]{12}|virbr|cni|flannel|cilium|tunl|vxlan|kube-|nodelocal)/;

export interface InterfaceAddress {
  readonly address: string;
  readonly prefixLength: number;
  /** Such as `eth0`. */
  readonly interface: string;
}

export const printAddressesScript = 'ip -o address show scope global';

/** @param text the output of `printAddressesScript`. */
export function parseAddressListing(text: string): InterfaceAddress[] {
  return [...text.matchAll(/^\d+: (\S+)\s+inet6? (\S+)/gm)].map(([, name = '', subnet = '']) =>
    parseInterfaceAddress(`${subnet} ${name}`),
  );
}

/** @param text such as `10.0.0.1/24 eth0`. A point-to-point address has no prefix length. */
export function parseInterfaceAddress(text: string): InterfaceAddress {
  const [subnet = '', name = ''] = text.split(' ');
  const [address = '', length = isIP(address) === 6 ? 128 : 32] = subnet.split('/');
  return { address, prefixLength: Number(length), interface: name };
}

export function isOnNetwork(candidateAddress: string, { address, prefixLength }: InterfaceAddress): boolean {
  return isInSubnet(`${address}/${prefixLength}`, candidateAddress);
}

/** Narrows the addresses by each preference in turn, skipping any preference that none of them meets. */
export function preferAddresses(
  networks: readonly InterfaceAddress[],
  preferences: readonly ((network: InterfaceAddress) => boolean)[],
): readonly InterfaceAddress[] {
  return preferences.reduce(
    (candidates, preference) => (candidates.some(preference) ? candidates.filter(preference) : candidates),
    networks,
  );
}
