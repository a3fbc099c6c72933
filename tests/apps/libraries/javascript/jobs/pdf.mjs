// Writes a document with a page and a QR code for each invoice.

import { PDFDocument, StandardFonts } from "pdf-lib";
import QRCode from "qrcode";

import { orders, words } from "../data.mjs";

/** @param {number} scale */
export default async function (scale) {
  const document = await PDFDocument.create({ updateMetadata: false });
  const font = await document.embedFont(StandardFonts.Helvetica);
  for (const { id, email, total } of orders(scale)) {
    const page = document.addPage();
    page.drawText(`Invoice ${id} for ${email}: ${total} €`, { x: 50, y: 780, size: 18, font });
    page.drawText(words(150), { x: 50, y: 740, size: 10, maxWidth: 480, font });
    const image = await QRCode.toString(`https://example.com/pay/${id}`, { type: "svg" });
    page.drawSvgPath(/stroke="#000000" d="([^"]+)"/.exec(image)[1], { x: 50, y: 200, scale: 3 });
  }
  return document.saveAsBase64();
}
