// Mask colours that stand out from the footage. All hues of a clip are rotated together, so objects stay distinct.

const SAMPLE = [32, 18]; // the frame is reduced to this size
const SIMILAR_HUE = 50; // degrees
const COLOURED = 40; // chroma, of 255, from which a pixel counts fully
const MAX_CLASH = 0.15; // the standard colours are kept unless a larger fraction of the frame resembles them

const chroma = (rgb) => Math.max(...rgb) - Math.min(...rgb);

const hue = ([red, green, blue]) => (Math.atan2(Math.sqrt(3) * (green - blue), 2 * red - green - blue) * 180) / Math.PI;

export function rotateHue(rgb, degrees) {
  if (!degrees) return rgb;
  const sector = (hue(rgb) + degrees + 360) / 60;
  return [5, 3, 1].map((offset) => {
    const k = (offset + sector) % 6;
    return Math.round(Math.max(...rgb) - chroma(rgb) * Math.max(0, Math.min(k, 4 - k, 1)));
  });
}

// Return the rotation, in degrees, at which the given colours least resemble the frame that the video shows.
export function chooseRotation(video, colours) {
  const context = new OffscreenCanvas(...SAMPLE).getContext("2d", { willReadFrequently: true });
  context.drawImage(video, 0, 0, ...SAMPLE);
  const { data } = context.getImageData(0, 0, ...SAMPLE);
  const pixels = Array.from({ length: data.length / 4 }, (_, at) => [...data.subarray(4 * at, 4 * at + 3)]);
  const resemblance = (angle) => pixels
    .filter((pixel) => Math.abs(((hue(pixel) - angle + 900) % 360) - 180) < SIMILAR_HUE)
    .reduce((sum, pixel) => sum + Math.min(1, chroma(pixel) / COLOURED) / pixels.length, 0);
  const clash = (degrees) => colours.reduce((sum, colour, rank) => sum + resemblance(hue(colour) + degrees) / 2 ** rank, 0);
  if (clash(0) < MAX_CLASH) return 0;
  return [120, 180, 240, 60, 300, 0].reduce((best, each) => (clash(each) < clash(best) - 0.02 ? each : best));
}
