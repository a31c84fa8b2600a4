import { machine as ownMachine } from 'node:os';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import {
  readSharedLibraries,
  resolveNodeJsBinary,
  readAgentProgram,
  pluginFolder,
  type AgentProgram,
} from './node-program.ts';
import { PackedProgram } from './packed-program.ts';

/** Packs the program on demand, once per architecture. */
export class ProgramCache implements AsyncDisposable {
  readonly program: AgentProgram;
  readonly #folder: string;
  readonly #packedByMachine = new Map<string, Promise<PackedProgram>>();
  #tempDirectory: Promise<PrivateTempDirectory> | undefined;

  private constructor(program: AgentProgram, folder: string) {
    this.program = program;
    this.#folder = folder;
  }

  /** @throws {Failure} `no-node-program` */
  static async open(folder?: string): Promise<ProgramCache> {
    const programFolder = folder ?? (await pluginFolder());
    return new ProgramCache(await readAgentProgram(programFolder), programFolder);
  }

  /**
   * Returns the packed program for an architecture.
   * @param machine the output of `uname -m`.
   * @throws {Failure} any error from `resolveNodeJsBinary`.
   */
  readonly packedFor = (machine: string): Promise<PackedProgram> => {
    const packedProgram = this.#packedByMachine.get(machine) ?? this.#pack(machine);
    this.#packedByMachine.set(machine, packedProgram);
    return packedProgram;
  };

  /**
   * Starts on the checksums for this machine's architecture, which the nodes most likely share. Compresses nothing,
   * because the nodes may still have the program. `packedFor` reports any failure.
   */
  packAhead(): void {
    if (process.platform === 'linux') {
      void this.packedFor(ownMachine()).catch(() => undefined);
    }
  }

  /**
   * The hash of the program's checksum list for each architecture, by the name that `uname -m` gives it.
   * @param architectures as Kubernetes names them. Those without a Node.js are left out.
   */
  async listSha256s(architectures: readonly string[]): Promise<ReadonlyMap<string, string>> {
    const hashes = new Map<string, string>();
    for (const [architecture, machine] of Object.entries({ amd64: 'x86_64', arm64: 'aarch64' })) {
      if (architectures.includes(architecture)) hashes.set(machine, (await this.packedFor(machine)).listSha256);
    }
    return hashes;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const packedProgram of this.#packedByMachine.values()) {
      await packedProgram.then((program) => program.close()).catch(() => undefined);
    }
    // Ignore a failure to create the directory, because the caller that needed it has already reported the error.
    await (await this.#tempDirectory?.catch(() => undefined))?.[Symbol.asyncDispose]();
  }

  async #pack(machine: string): Promise<PackedProgram> {
    const getTempDirectory = async () => (await (this.#tempDirectory ??= PrivateTempDirectory.create(0))).path;
    const nodeJsBinary = await resolveNodeJsBinary(machine, { folder: this.#folder, scratch: getTempDirectory });
    const files = [...this.program.files, ...(await readSharedLibraries(machine, this.#folder))];
    return new PackedProgram({ ...this.program, files }, nodeJsBinary);
  }
}
