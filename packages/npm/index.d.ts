export interface BrokerOptions {
  /** The topics to create, each with its number of partitions: `{ orders: 3 }`. */
  topics?: Record<string, number>;
  /** Broker configs: `{ "auto.create.topics.enable": false }`. */
  configs?: Record<string, string | number | boolean>;
  /** Further arguments of `ottla serve`: `["--release-version", "4.4"]`. */
  args?: string[];
}

export interface Broker {
  /** The address for clients, such as `127.0.0.1:41873`. */
  readonly bootstrapServers: string;
  /** Returns the broker's log so far, or all of it after `stop`. */
  log(): string;
  /**
   * Stops the broker, and resolves when its data is removed. It can be called more than once.
   *
   * Rejects, with the broker's log in the message, if the broker has failed.
   */
  stop(): Promise<void>;
}

/**
 * Starts `ottla serve --ephemeral` on free ports, and resolves when its topics accept records. The broker stops
 * at the latest when this process ends.
 *
 * Rejects, with the broker's log in the message, if the broker does not start.
 */
export function startBroker(options?: BrokerOptions): Promise<Broker>;
