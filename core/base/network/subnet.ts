import { BlockList, isIP } from 'node:net';

/**
 * False if the network or the address is invalid.
 * @param network in CIDR notation.
 */
export function isInSubnet(network: string, address: string): boolean {
  const [baseAddress = '', prefixLength = ''] = network.split('/');
  const [family, addressFamily] = [isIP(baseAddress), isIP(address)];
  if (
    family === 0 ||
    addressFamily === 0 ||
    !/^\d+$/.test(prefixLength) ||
    Number(prefixLength) > (family === 4 ? 32 : 128)
  ) {
    return false;
  }
  const list = new BlockList();
  list.addSubnet(baseAddress, Number(prefixLength), family === 4 ? 'ipv4' : 'ipv6');
  return list.check(address, addressFamily === 4 ? 'ipv4' : 'ipv6');
}
